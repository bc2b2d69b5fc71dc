"""Proposes the next state of release_data.toml, from the public apt repositories and the proxy of Go modules.

PYTHONPATH=tests python -m maintenance.releases | git apply     # or `make -s releases | git apply`

The diff has the latest packaged patch release of each minor of Kubernetes and containerd: a tag is no evidence of a
package. What a person decides is printed beside it, on stderr: new minors, whose end of life no proxy knows, and newer
add-ons. Their defaults in model/sections/versions.py change after a test.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from difflib import unified_diff
from importlib.resources import files

from maintenance.upstream import packaged
from mlops_infra.errors import InfraError
from mlops_infra.mirror.homes import Homes
from mlops_infra.model.releases.data import minor_of, parse_version, releases
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.versions import Versions
from mlops_infra.terminal.console import write

__all__ = ["main", "proposal", "remarks"]

MODULES: Mapping[str, tuple[str, ...]] = {
    "kubernetes": ("k8s.io/kubernetes",),
    "containerd": ("github.com/containerd/containerd", "github.com/containerd/containerd/v2"),
    "flannel": ("github.com/flannel-io/flannel",),
    "metallb": ("go.universe.tf/metallb",),
    "kube_router": ("github.com/cloudnativelabs/kube-router/v2",),
    "traefik": ("github.com/traefik/traefik/v3",),
    "local_path": ("github.com/rancher/local-path-provisioner",),
    "metrics_server": ("sigs.k8s.io/metrics-server",),
    "prometheus": ("github.com/prometheus/prometheus",),
    "alertmanager": ("github.com/prometheus/alertmanager",),
    "node_exporter": ("github.com/prometheus/node_exporter",),
    "kube_state_metrics": ("k8s.io/kube-state-metrics/v2",),
    "victorialogs": ("github.com/VictoriaMetrics/VictoriaLogs",),
}
"""By name in `versions`. Grafana and ingress-nginx publish no versions as Go modules."""
DATA = "src/mlops_infra/model/releases/release_data.toml"


def proposal(text: str, offered: Mapping[str, Iterable[str]]) -> str:
    """release_data.toml with the latest patch releases in `offered`: versions by component."""
    for component in ("kubernetes", "containerd"):
        latest = _latest(offered[component])
        before, heading, table = text.partition(f"[{component}.minors]\n")
        for minor, known in releases().minors(component).items():
            if is_older(known.last, latest.get(minor, known.last)):
                table = table.replace(f'last = "{known.last}"', f'last = "{latest[minor]}"', 1)
        text = before + heading + table
    return text


def remarks(offered: Mapping[str, Iterable[str]]) -> Iterator[str]:
    """What a person decides."""
    for component, versions in offered.items():
        latest = _latest(versions)
        if component in ("kubernetes", "containerd"):
            known = releases().minors(component)
            new = (v for minor, v in latest.items() if minor not in known and is_older([*known.values()][-1].last, v))
            yield from (f"{component} {version} is a new minor release: add it with its end of life" for version in new)
            continue
        tested = Versions.model_fields[component].default
        newest = max(latest.values(), key=_key, default="")
        if newest and is_older(tested, newest):
            yield f"{component} {newest} is newer than the tested {tested}"


def _latest(versions: Iterable[str]) -> dict[str, str]:
    """The latest patch release by minor. Release candidates do not count."""
    return {minor_of(version): version for version in sorted(filter(parse_version, versions), key=_key)}


def _key(version: str) -> tuple[int, ...]:
    return parse_version(version) or ()


def _offered(component: str) -> list[str]:
    """Raises CalledProcessError where the proxy does not respond."""
    command = ["go", "list", "-m", "-versions", *(f"{module}@latest" for module in MODULES[component])]
    with tempfile.TemporaryDirectory() as nowhere:  # in a module, its go.mod would decide
        said = subprocess.run(command, cwd=nowhere, check=True, stdout=subprocess.PIPE, text=True).stdout
    versions = [word.removeprefix("v") for word in said.split() if word.startswith("v")]
    return list(map(_of_prometheus, versions)) if component == "prometheus" else versions


def _of_prometheus(version: str) -> str:
    """Prometheus 2.53.3 is the module's 0.53.3, and 3.5.0 is 0.305.0."""
    major, minor, *rest = version.split(".")
    if major != "0" or not minor.isdigit():
        return version
    return ".".join((str(2 + int(minor) // 300), str(int(minor) % 300), *rest))


def main() -> None:
    text = (files("mlops_infra.model.releases") / "release_data.toml").read_text("utf-8")
    offered = {component: _offered(component) for component in MODULES}
    try:
        proposed = proposal(text, packaged(Homes()))
    except InfraError as error:
        proposed = text
        write(sys.stderr, f"no patch release is proposed, because its package cannot be checked: {error.brief}\n")
    now, then = (some.splitlines(keepends=True) for some in (text, proposed))
    write(sys.stdout, "".join(unified_diff(now, then, f"a/{DATA}", f"b/{DATA}")))
    write(sys.stderr, "".join(f"{remark}\n" for remark in remarks(offered)))


if __name__ == "__main__":
    main()
