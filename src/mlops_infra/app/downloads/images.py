"""Whether nodes can get images: from their mirror, from the registry itself, or because they have them."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from urllib.parse import urlsplit

from mlops_infra.app.downloads.host_web import send_from_host
from mlops_infra.common.image_name import ImageName
from mlops_infra.common.registry import Endpoint, Resolved, complete, look_up, origin_of
from mlops_infra.core import Secret
from mlops_infra.engine.connect import in_threads
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.kubeadm.config import CRI_SOCKET
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.needs import ImageNeed
from mlops_infra.phases.preflight.sources import mirror_of
from mlops_infra.render import render

__all__ = ["image_findings"]

_TRUST = "on every node, put its CA into /usr/local/share/ca-certificates/ and run update-ca-certificates"


def image_findings(
    cluster: Cluster,
    needs: Sequence[ImageNeed],
    logins: Mapping[str, Secret],
    run: Callable[[str, str], str],
    *,
    is_lab: bool = False,
) -> Iterator[PreflightFinding]:
    """One node asks for all images. Only where one is not found, the nodes that need it say what they have.

    `run` runs a script on a host and returns its output, or raises InfraError.
    """
    if not needs:
        return
    asker = min((name for need in needs for name in need.hosts), key=lambda name: cluster.host_named(name).adopted)
    images = [*dict.fromkeys(ImageName.of(need.image) for need in needs)]
    lookups = [look_up(image, _endpoints(cluster, image.registry, logins)) for image in images]
    said = dict(zip(images, complete(lookups, partial(send_from_host, cluster, partial(run, asker))), strict=True))
    doubted = [need for need in needs if said[ImageName.of(need.image)][-1].state != "found"]
    names = {name for need in doubted for name in need.hosts}
    nodes = dict(zip(names, in_threads(partial(_read_node, run), names), strict=True))
    unchecked: dict[str, dict[ImageName, None]] = {}
    for need in doubted:
        image = ImageName.of(need.image)
        lacking = [name for name in need.hosts if f"image {image.pulled}" not in nodes[name]]
        if not lacking or (not need.everywhere and len(lacking) < len(need.hosts)):
            continue
        if not _is_certain(said[image]):
            why = "; ".join(f"{one.endpoint.server}: {one.detail}" for one in said[image])
            unchecked.setdefault(why, {})[image] = None
            continue
        own = {f"settings {image.registry}", "settings _default"}
        others = [name for name in lacking if _has_other_sources(cluster) or own & nodes[name]]
        if others and not need.everywhere:
            others = lacking
        yield from (
            _missing(name, image, said[image], has_other_sources=name in others, is_lab=is_lab) for name in lacking
        )
    for why, some in unchecked.items():
        named = f"{next(iter(some))}{f' and {len(some) - 1} more images' if len(some) > 1 else ''}"
        remedy = _TRUST if "certificate" in why else ""
        yield PreflightFinding(asker, "warn", f"not known whether {named} can be pulled: {why}", remedy=remedy)


def _endpoints(cluster: Cluster, registry: str, logins: Mapping[str, Secret]) -> tuple[Endpoint, ...]:
    """In the order of `hosts_toml`."""
    origin = Endpoint(f"{origin_of(registry)}/v2")
    if not (mirror := mirror_of(cluster, registry).rstrip("/")):
        return (origin,)
    login = logins.get(urlsplit(mirror).netloc)
    header = f"Basic {b64encode(login.reveal().encode()).decode()}" if login else ""
    return Endpoint(mirror if urlsplit(mirror).path else f"{mirror}/v2", header, is_mirror=True), origin


def _is_certain(said: Sequence[Resolved]) -> bool:
    """Whether a pull would fail: the first endpoint says no, and the other one says no or cannot be reached, as at a
    site without internet."""
    return said[0].state in ("missing", "rejected") and all(one.state != "unknown" for one in said)


def _has_other_sources(cluster: Cluster) -> bool:
    """Whether containerd or kubeadm may have registries that `mirrors` does not name."""
    plugins = cluster.containerd.config.get("plugins", {})
    sections = plugins.values() if isinstance(plugins, Mapping) else ()
    return cluster.is_adopted or any(isinstance(one, Mapping) and "registry" in one for one in sections)


def _read_node(run: Callable[[str, str], str], name: str) -> frozenset[str]:
    """The lines of `node.sh`."""
    try:
        return frozenset(run(name, render("downloads/node.sh.j2", socket=CRI_SOCKET)).splitlines())
    except InfraError:
        return frozenset({"settings _default"})


def _missing(
    host: str, image: ImageName, said: Sequence[Resolved], *, has_other_sources: bool, is_lab: bool
) -> PreflightFinding:
    first = said[0]
    cause = "; ".join(
        f"{one.endpoint.server}: {', '.join(filter(None, (one.detail, one.instead(image))))}" for one in said
    )
    if has_other_sources:
        brief = f"the image {image} was not found ({cause}); the node may have other registries"
        return PreflightFinding(host, "warn", brief, remedy=f"on the node: crictl pull {image}")
    remedy = "choose a version that exists under `versions` in cluster.yaml"
    if first.state == "rejected":
        remedy = f"correct the login of {first.endpoint.server} in `mirrors.credentials`"
    elif first.endpoint.is_mirror:
        build = "mlops-infra --lab mirror build" if is_lab else "mlops-infra mirror build"
        remedy = f"add it to the mirror ({build}; for an upgrade --kubernetes or --addons), or {remedy}"
    if any(one.detail.startswith("no response within") for one in said):
        remedy += "; if the registry is only slow, raise `timeouts.scale`"
    return PreflightFinding(host, "refuse", f"the image {image} cannot be pulled", cause, remedy)
