"""The admission policy that keeps users from sending the ingress controller to another team.

The controller may connect to the backends of all Ingresses, and reads all Secrets. So whatever chooses its target
would get past the network policies, and past the login of the other team's Ingress.
"""

from __future__ import annotations

from mlops_infra.addons.policies.programs.rules import NGINX, Settings
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest

__all__ = ["detour_policy"]

_AFTER_HOST = {"auth-url": "[/?]|$", "mirror-target": "[/?]|[$]request_uri|$"}
"""The annotations whose URL the controller calls, with what may follow its host. A variable could extend the host.
`default-backend` takes only a Service of the Ingress's namespace, and `auth-signin` only redirects the client."""
_REFERENCES = ("auth-secret", "auth-tls-secret", "proxy-ssl-secret", "custom-headers", "fastcgi-params-configmap")
"""The annotations that take `NAMESPACE/NAME` of a Secret or ConfigMap, which ingress-nginx 1.11 reads anywhere."""
_PARSED = ("allowlist-source-range", "whitelist-source-range", "denylist-source-range", "canary-by-header-pattern")
"""The annotations whose text does not get into nginx.conf."""
_PLAIN = r"""^([^;{}"'#\\\n\r]|\\[^;{}"'#\s]|\{[0-9,]+\}|\$\{\w+\})*\s*$"""
"""A text that cannot end a directive of nginx.conf, into which ingress-nginx 1.11 copies paths and annotations."""


def detour_policy(cluster: Cluster, settings: Settings) -> tuple[Manifest, ...]:
    """Returns the policy and its binding; nothing on a platform without separate teams."""
    if not cluster.separates_teams:
        return ()
    # Any name can resolve to a pod's address. Traefik would notice that by the certificate, but nginx checks none.
    checks_certificates = cluster.ingress.controller == "traefik"
    domain = cluster.network.dns_domain.replace(".", "[.]")
    origins: dict[str, str] = {}
    for group in settings["groups"]:
        namespaces = "|".join([*group, *settings["trusted"]])
        origin = f"https?://[a-z0-9-]+[.]({namespaces})[.]svc([.]{domain})?"
        if checks_certificates:
            origin += "|https://[A-Za-z0-9.-]+"
        origins |= dict.fromkeys(group, f"^({origin})(:[0-9]+)?")
    return manifests(
        "policies/detours",
        cluster,
        nginx=NGINX,
        origins=origins,
        checks_certificates=checks_certificates,
        after_host={NGINX + name: pattern for name, pattern in _AFTER_HOST.items()},
        references=[NGINX + name for name in _REFERENCES],
        parsed=[NGINX + name for name in _PARSED],
        plain=_PLAIN,
    )
