"""How a login reaches the Kubernetes API: by the kubeconfig of its grant, or as the service account of a pod."""

from __future__ import annotations

import json
import ssl
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

from mlops_infra.client.base.login import Login
from mlops_infra.common.tls import client_context
from mlops_infra.errors import ConfigError
from mlops_infra.pod.common.api import account_authorization, account_ca_file, url_in_cluster


@dataclass(frozen=True)
class ApiServer:
    """The API's address, and what a connection to it needs. Without a client's certificate it takes the pod's token."""

    url: str
    ca_file: str
    certificate_and_key: tuple[str, str] | None = None
    tls_name: str | None = None
    """The name in the server's certificate, if that is not the one in `url`."""
    proxy: str = ""

    @classmethod
    def of(cls, login: Login) -> ApiServer:
        if "KUBECONFIG" not in login.variables:
            url = url_in_cluster()
            return cls(url, account_ca_file(), proxy=_proxy_for(url))
        kubeconfig = Path(login.variables["KUBECONFIG"])
        try:
            config = json.loads(kubeconfig.read_bytes())
        except ValueError:
            config = _as_yaml(kubeconfig)
        cluster = config["clusters"][0]["cluster"]
        user = config["users"][0]["user"]
        # When kubectl writes the file again, it makes the paths relative to this folder.
        folder = kubeconfig.parent
        return cls(
            url=cluster["server"].rstrip("/"),
            ca_file=str(folder / cluster["certificate-authority"]),
            certificate_and_key=(str(folder / user["client-certificate"]), str(folder / user["client-key"])),
            tls_name=cluster.get("tls-server-name"),
            proxy=cluster.get("proxy-url") or _proxy_for(cluster["server"]),
        )

    def context(self) -> ssl.SSLContext:
        """Returns a new one each time, because HTTP clients change theirs."""
        try:
            context = client_context(self.ca_file)
            if self.certificate_and_key:
                context.load_cert_chain(*self.certificate_and_key)
        except OSError as error:
            folder = Path(self.ca_file).parent
            raise ConfigError(f"The login in {folder} cannot be read: {error}", remedy="mlops login FILE") from None
        return context

    def headers(self) -> dict[str, str]:
        return {} if self.certificate_and_key else {"Authorization": account_authorization()}


def has_proxy_variable() -> bool:
    return bool(getproxies().keys() & {"https", "all"})


def proxy_hint(login: Login, server: ApiServer) -> str:
    """Returns a space and the advice for a server that does not answer while the variables name a proxy."""
    api_host = urlsplit(server.url).hostname
    domain = (urlsplit(login.variables["MLFLOW_TRACKING_URI"]).hostname or "").removeprefix("mlflow")
    return f" To bypass your proxy, set NO_PROXY={api_host},{domain}; a range of addresses has no effect."


def _as_yaml(kubeconfig: Path) -> dict[str, list[dict[str, dict[str, str]]]]:
    """Reads a kubeconfig that kubectl has written again, as `kubectl config set-cluster` does."""
    from ruamel.yaml import YAML

    return dict(YAML(typ="safe").load(kubeconfig))


def _proxy_for(url: str) -> str:
    """Returns the proxy that HTTPS_PROXY, ALL_PROXY and NO_PROXY choose, or nothing."""
    proxies = getproxies()
    proxy = proxies.get("https") or proxies.get("all")
    parts = urlsplit(url)
    if not proxy or proxy_bypass(parts.netloc) or proxy_bypass(parts.hostname or ""):
        return ""
    return proxy if "://" in proxy else f"http://{proxy}"
