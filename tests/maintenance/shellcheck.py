"""shellcheck over the scripts that reach hosts: templates, what `up` sends for the example's phases, probes, and what
other commands put together in Python.

PYTHONPATH=tests python -m maintenance.shellcheck [DIRECTORY]     # the scripts stay in DIRECTORY
"""

from __future__ import annotations

import importlib
import io
import pkgutil
import re
import subprocess
import sys
import tarfile
import tempfile
from collections import defaultdict
from collections.abc import Iterable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import mlops_infra
from all_templates import templates
from mlops_infra.addons.monitoring import alert_delivery
from mlops_infra.app.backup.age_metric import metric_script
from mlops_infra.app.logs import from_hosts as logs
from mlops_infra.core import Change, Command, Facts, Probe, Secret
from mlops_infra.doctor import probes
from mlops_infra.doctor.collect import api_script, host_script
from mlops_infra.engine.lock import Holder, compile_holder
from mlops_infra.engine.protocol.observe import compile_observe
from mlops_infra.engine.protocol.payload import Batch, compile_batch
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations import copy_commands
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.preflight import checks as preflight
from mlops_infra.phases.programs import INSTALL
from mlops_infra.testing.shell import expanded
from reference_platform import reference_cluster

__all__ = ["EXCLUDED", "main", "scripts"]

EXCLUDED = {
    "SC1007": "`a= b=` sets two variables to nothing",
    "SC2034": "scripts are put together from shared parts, and not each uses every variable",
    "SC2043": "a loop over a value of cluster.yaml that has one word here",
    "SC2046": "where words are split, that is meant: sizes and names without blanks",
    "SC2050": "a value of cluster.yaml is a constant in the script",
    "SC2120": "a function of a shared part that takes optional arguments",
    "SC2140": 'a quoted value between two texts, "a"b"c", is how templates put a value into a sentence',
    "SC2154": "settings of backup destinations are read from a file; `set -u` finds the others",
    "SC2164": "every script runs under `set -e`",
    "SC2174": "only the mode of the last directory matters",
    "SC2194": "as SC2050, in a `case`",
    "SC2254": "the pattern of a package's version is meant as a pattern",
}
"""Codes that are not checked, with the reason. Everything else of severity `warning` and above is."""

_NONCE = "abcd1234"
_SITE = {
    "name": "site",
    "ssh": {"user": "ops"},
    "hosts": {
        "lb": [{"name": "lb-1", "address": "10.0.0.1"}],
        "masters": [{"name": f"master-{n}", "address": f"10.0.0.1{n}"} for n in (1, 2)],
        "workers": [{"name": "worker-1", "address": "10.0.0.21", "labels": {"gpu": "yes"}}],
    },
    "backup": {"schedule": {"enabled": True}},
    "security": {"firewall": True},
}


def scripts() -> dict[str, str]:
    """Text by name; of equal ones the first."""
    cluster = reference_cluster(_SITE)
    found = [*_templates(), *_installation(cluster), *_constants(), *_made(cluster)]
    first = {text: name for name, text in reversed(found)}
    return {name: text for text, name in first.items()}


def _templates() -> Iterator[tuple[str, str]]:
    """Those that no other one includes."""
    texts = templates("*.sh.j2")
    included = {name for text in texts.values() for name in re.findall(r'{% include "([^"]+)" %}', text)}
    yield from (
        (name.removesuffix(".j2"), expanded(text, "value")) for name, text in texts.items() if name not in included
    )


def _installation(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """What is sent to hosts of which nothing is known, in one batch for each. Phases that need a release manifest are
    left out."""
    context = PhaseContext(Secret("word"), lambda _: b"", lambda _: b"KEY", {})
    inputs: dict[str, Secret] = defaultdict(lambda: Secret("none"))
    changes: dict[str, list[Change]] = defaultdict(list)
    asked: set[Probe[Any]] = set()
    for phase in INSTALL:
        try:
            steps = phase(cluster, context).steps
        except InfraError:
            continue
        for step in steps:
            for resource in step.resources:
                changes[step.host] += [change for change in (resource.diff(Facts()),) if change]
                asked |= resource.probes()
            for one in step.operations:
                yield from _unpacked(f"{step.host}-{one.id}", Batch("x", _NONCE, script=one.script(inputs)))
                yield from ((f"{step.host}-{one.id}-input.sh", wanted.script) for wanted in one.inputs)
    for host, found in changes.items():
        yield from _unpacked(host.strip("@"), Batch("x", _NONCE, tuple(found)))
    yield "observe.sh", compile_observe(asked, _NONCE).decode()
    yield from _commands(asked)


def _unpacked(name: str, batch: Batch) -> Iterator[tuple[str, str]]:
    with tarfile.open(fileobj=io.BytesIO(compile_batch(batch))) as tar:
        for member in tar:
            content = tar.extractfile(member)
            if content is not None and member.name.endswith(".sh"):
                yield f"{name}-{member.name.replace('/', '-')}", content.read().decode()


def _commands(asked: Iterable[object]) -> Iterator[tuple[str, str]]:
    yield from ((f"probe-{one.id}.sh".replace("/", "-"), one.script) for one in asked if isinstance(one, Command))


def _constants() -> Iterator[tuple[str, str]]:
    """The probes of all modules, and their constants named `…COMMAND`, which exchanges with hosts run."""
    for found in pkgutil.walk_packages(mlops_infra.__path__, "mlops_infra."):
        if ".pod." in found.name or ".programs." in found.name:  # These run in pods, with other packages.
            continue
        constants = vars(importlib.import_module(found.name))
        yield from _commands(constants.values())
        for name, text in constants.items():
            if name.endswith("COMMAND") and isinstance(text, str):
                yield f"{found.name}.{name}.sh", text
    for name in ("COMMIT", "GET", "LIST", "PUT", "REMOVE"):
        yield f"copy-{name}.sh", getattr(copy_commands, name)


def _made(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """What other commands than `up` make for each cluster."""
    master = cluster.hosts.masters[0]
    yield from _commands((probes.kubelet(cluster), probes.control_plane(master), *preflight.probes(cluster, master)))
    yield "lock.sh", compile_holder(Holder("ada", "here", "now", "run"), b"").decode().partition("\n")[2]
    yield "backup-metric.sh", metric_script()
    yield "alert-create.sh", alert_delivery.create_script()
    yield "alert-metrics.sh", alert_delivery.metrics_script()
    yield "alert-delete.sh", alert_delivery.delete_script()
    for name, source in logs.SOURCES.items():
        for kind, following in (("last", False), ("follow", True)):
            script = logs.script_of(source, lines=9, since=timedelta(hours=1), following=following)
            yield f"logs-{name}-{kind}.sh", script
    bundles = {host.name: host_script(cluster, host, "mark", minutes=9, limit=9) for host in cluster.all_hosts}
    bundles["api"] = api_script(master, "mark", limit=9)
    for name, text in bundles.items():
        yield f"bundle-{name}.sh", text
        # Each section is a text for another shell, which shellcheck does not read.
        for number, section in enumerate(re.findall(r"(?ms)^sec [^\n]*\n(.*?)^@@end-of-section@@$", text)):
            yield f"bundle-{name}-{number}.sh", section


def main(directory: Path) -> int:
    """Prints what shellcheck finds; 0 when that is nothing."""
    by_shell: dict[str, list[str]] = {"sh": [], "bash": []}
    for name, text in scripts().items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")
        by_shell["bash" if "# shellcheck shell=bash\n" in text else "sh"].append(name)
    options = ["--severity=warning", "--format=gcc", f"--exclude={','.join(EXCLUDED)}"]
    found = [
        subprocess.run(["shellcheck", f"--shell={shell}", *options, *names], cwd=directory, check=False).returncode
        for shell, names in by_shell.items()
    ]
    return max(found)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        sys.exit(main(Path(sys.argv[1])))
    with tempfile.TemporaryDirectory() as made:
        sys.exit(main(Path(made)))
