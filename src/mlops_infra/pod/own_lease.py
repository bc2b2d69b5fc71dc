"""An init container that frees the Lease which this very pod held before its node restarted.

An operator has a new identity after each start, and would wait until the Lease of its old one has expired. That holder
is certainly gone, because init containers run only while no other container of their pod does. The Lease of any other
pod is left alone, so the election still decides who leads. The arguments are the Lease's namespace and name.
"""

import socket
import sys

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.web import RequestError, repeated

_RETRY_SECONDS = 30
"""After a restart of the node, the API may come up later than this pod."""


def free_if_own(api: Api, path: str, pod: str) -> None:
    """Raises RequestError, also if another pod has taken the Lease since it was read."""
    lease = api.get(path)
    # controller-runtime names the holder HOSTNAME_UUID, and no name of a pod has an underscore.
    if lease and lease["spec"].get("holderIdentity", "").startswith(f"{pod}_"):
        lease["spec"]["holderIdentity"] = ""
        api.call("PUT", path, lease)
        say(f"freed {path}, which this pod held before its restart")


def main(namespace: str, name: str) -> None:
    api = Api()
    path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}"
    try:
        repeated(lambda: free_if_own(api, path, socket.gethostname()), _RETRY_SECONDS)
    except RequestError as error:
        # The operator has to start nevertheless.
        say(f"the operator may have to wait until its Lease has expired: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
