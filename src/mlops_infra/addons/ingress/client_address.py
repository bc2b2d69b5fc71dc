"""The controller's side of the PROXY protocol: its ports for HAProxy, and how ingress-nginx listens at them."""

from __future__ import annotations

from collections.abc import Mapping

from mlops_infra.model.client_address import proxy_senders, trusted_sources
from mlops_infra.model.cluster import Cluster

__all__ = ["PORTS", "is_ours", "merged_settings", "nginx_settings", "reads_address_itself"]

PORTS = {"http": 8081, "https": 8444}
"""In the pods of either controller."""
_INSIDE = "127.0.0.2"
_EVERYWHERE = "0.0.0.0"  # noqa: S104 - the default of ingress-nginx
_READ_HEADER = "real_ip_header proxy_protocol;\n"
_TRUST_LOOPBACK = "set_real_ip_from 127.0.0.0/8;\n"
_SNIPPETS = ("http-snippet", "stream-snippet")
_REAL_IP_SWITCHES = ("use-forwarded-headers", "enable-real-ip", "use-proxy-protocol")
"""With any of these ingress-nginx writes a `real_ip_header` of its own."""


def nginx_settings(cluster: Cluster) -> dict[str, str]:
    """Returns our entries of ingress-nginx's ConfigMap for the PROXY protocol.

    Its `use-proxy-protocol` would refuse all other clients, also those of MetalLB's address. So its servers listen on a
    loopback address too, where one more server turns the protocol on. A stream server lets HAProxy reach it.
    """
    if not proxy_senders(cluster):
        return {}
    allowed = "".join(f"allow {address}; " for address in trusted_sources(cluster))
    everywhere = "[::]:" if ":" in cluster.network.pod_cidr else ""
    streams = (
        f"server {{ listen {everywhere}{PORTS[name]}; {allowed}deny all; access_log off; proxy_timeout 24h; "
        f"proxy_pass {_INSIDE}:{number}; }}\n"
        for name, number in (("http", 80), ("https", 443))
    )
    return {
        "bind-address": f"{_EVERYWHERE},{_INSIDE}",
        "http-snippet": (
            f"{_READ_HEADER}{_TRUST_LOOPBACK}"
            f"server {{ listen {_INSIDE}:80 proxy_protocol; listen {_INSIDE}:443 ssl proxy_protocol; "
            "server_name proxy-protocol.invalid; return 404; }\n"
        ),
        "stream-snippet": "".join(streams),
    }


def merged_settings(ours: Mapping[str, str], found: Mapping[str, str]) -> dict[str, str]:
    """Returns our entries, with what the site has written into those that `nginx_settings` needs too.

    The site's part is returned also where we have none, because an apply deletes an entry that it no longer names.
    """
    merged = dict(ours)
    # nginx does not start with two such directives.
    if "http-snippet" in merged and reads_address_itself(found):
        merged["http-snippet"] = merged["http-snippet"].replace(_READ_HEADER, "")
    for key in _SNIPPETS:
        # Ours comes first, so that the site's last line needs no line end.
        if theirs := _site_snippet(found.get(key, "")):
            merged[key] = merged.get(key, "") + theirs
    addresses = [address for address in found.get("bind-address", "").split(",") if address.strip() != _INSIDE]
    if any(addresses) and addresses != [_EVERYWHERE]:
        if "bind-address" in ours:
            addresses.append(_INSIDE)
        merged["bind-address"] = ",".join(addresses)
    return merged


def is_ours(key: str, value: str) -> bool:
    """Whether this entry of the ConfigMap has a part that `nginx_settings` has written."""
    return key in (*_SNIPPETS, "bind-address") and _INSIDE in value


def reads_address_itself(settings: Mapping[str, str]) -> bool:
    """Whether the site has chosen from where ingress-nginx takes the client's address."""
    # These are the spellings of true in Go, in which the controller is written.
    if any(settings.get(key, "").lower() in ("1", "t", "true") for key in _REAL_IP_SWITCHES):
        return True
    lines = _site_snippet(settings.get("http-snippet", "")).splitlines()
    return any("real_ip_header" in line.partition("#")[0] for line in lines)


def _site_snippet(snippet: str) -> str:
    """Returns a snippet without the lines of `nginx_settings`."""
    if f" {_INSIDE}:" not in snippet:
        return snippet
    lines = snippet.splitlines(keepends=True)
    return "".join(line for line in lines if line not in (_READ_HEADER, _TRUST_LOOPBACK) and f" {_INSIDE}:" not in line)
