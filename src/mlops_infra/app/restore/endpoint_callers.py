"""Lists who has a key of each endpoint after a restore."""

from __future__ import annotations

from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import ENDPOINT

__all__ = ["read_callers"]

# Only the names of the entries leave the master.
_ENTRIES = (
    "{{range .items}}{{.metadata.namespace}} {{.metadata.name}}"
    '{{range $entry, $key := .data}} {{$entry}}{{end}}{{"\\n"}}{{end}}'
)
_LIST = f"kubectl get secrets --all-namespaces -l {ENDPOINT} -o 'go-template={_ENTRIES}'"


def read_callers(platform: Platform) -> dict[str, tuple[str, ...]] | None:
    """Returns the callers of each endpoint, by `NAMESPACE/NAME`; None if they cannot be read."""
    if not platform.cluster.workbench.enabled:
        return {}
    try:
        listed = at_api(platform.context, platform.transport, _LIST, InfraError("not listed"))
    except InfraError:
        return None
    found = {}
    for line in listed.strip().splitlines():
        namespace, secret, *entries = line.split()
        if secret.startswith("serve-"):
            found[f"{namespace}/{secret.removeprefix('serve-')}"] = keys.callers_of(entries)
    return found
