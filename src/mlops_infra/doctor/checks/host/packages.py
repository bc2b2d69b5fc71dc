"""Packages and their repositories."""

from __future__ import annotations

import re
from collections.abc import Sequence
from shlex import join
from typing import Any

from mlops_infra.core import Probe
from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Skipped, Verdict, api_probes, on_host
from mlops_infra.doctor.evidence.machine import machine_lines
from mlops_infra.doctor.evidence.needs import machine_needs
from mlops_infra.doctor.evidence.plan_changes import brief_of, changes_of, drifted, evidence_of
from mlops_infra.doctor.probes import MACHINE, SYSTEM, output_of
from mlops_infra.doctor.view import View
from mlops_infra.kube.probes import NODES as NODE_LIST
from mlops_infra.kube.probes import nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.driver import KERNEL, release_in
from mlops_infra.phases.lifecycle.patch import driver_of

_REPOSITORY = re.compile(r"^(?P<file>[^:]+):.*/core:/stable:/v(?P<minor>\d+\.\d+)")

_APT = (r"^apt-repository:",)

_UNATTENDED = (r"^file:/etc/apt/apt\.conf\.d/",)


@Check.named("host.repository", Severity.WARNING, roles=NODES, needs=machine_needs, plan=True, claims=_APT)
def _repository(view: View, host: str) -> Verdict:
    """Are the package repositories correct? Compares the package sources and keys with those that `up` writes, and
    finds other files with repositories of another Kubernetes minor."""
    changes = changes_of(view, host, *_APT)
    if changes:
        return Finding(
            brief_of(changes),
            evidence_of(changes),
            "the file or its key was edited or removed: packages come from another place, or cannot be installed",
            f"mlops-infra up --limit {host}",
        )
    lines = output_of(view.facts(host), MACHINE)
    if lines is None:
        return Skipped("the package sources could not be read")
    wanted = ".".join(view.cluster.versions.kubernetes.split(".")[:2])
    found = [match for line in lines.get("repository", ()) if (match := _REPOSITORY.match(line))]
    strange = sorted({m["file"] for m in found if m["minor"] != wanted})
    if not strange:
        return OK
    return Finding(
        f"{', '.join(strange)} offers packages of another Kubernetes minor than {wanted}",
        "\n".join(m.string for m in found)[:800],
        "left by an older installation, or added by hand; a package without a hold is upgraded from it",
        _how_to_disable(host, strange, wanted),
    )


def _how_to_disable(host: str, files: Sequence[str], wanted: str) -> str:
    """The remedy for the entries of other minors than `wanted`. These files may have other entries, which stay."""
    steps = []
    if with_stanzas := [file for file in files if file.endswith(".sources")]:
        steps.append(f"On {host}, add `Enabled: no` to the stanzas of other minors in {', '.join(with_stanzas)}.")
    if with_lines := [file for file in files if file not in with_stanzas]:
        edit = rf"\|/core:/stable:/v{re.escape(wanted)}/|b; \|^[^#]*/core:/stable:/v|s|^|# |"
        steps.append(on_host(host, join(("sed", "-i", "--follow-symlinks", edit, *with_lines))))
    return "   ".join(steps)


def _dpkg_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return machine_needs(cluster, host) | {SYSTEM, driver_of(cluster, host).presence()}


@Check.named(
    "host.dpkg",
    Severity.WARNING,
    needs=_dpkg_needs,
    api=api_probes(NODE_LIST),
    depends_on=("host.disk", "host.readonly"),
)
def _dpkg(view: View, host: str) -> Verdict:
    """Can packages be installed? After an interrupted installation no other one works, including those of `up`.
    The same holds after a kernel for which NVIDIA's driver does not build."""
    half = machine_lines(view, host, "half") or ()
    if not half and not machine_lines(view, host, "dpkg"):
        return OK
    return _stuck_beside_driver(view, host, half) or Finding(
        "a package installation was interrupted" + (f": {', '.join(half[:4])}" if half else ""),
        "dpkg -l: unpacked and not configured" if half else "/var/lib/dpkg/updates is not empty",
        "the installation was killed, or the machine went down during it; or one is running right now",
        on_host(host, "env DEBIAN_FRONTEND=noninteractive dpkg --configure -a"),
    )


def _stuck_beside_driver(view: View, name: str, half: Sequence[str]) -> Finding | None:
    """The finding for a kernel or driver that `dpkg --configure -a` would only build again, with the same result."""
    host, facts = view.cluster.host_named(name), view.facts(name)
    driver = driver_of(view.cluster, host)
    stuck = [package for package in half if re.search(f"{KERNEL}|{driver.packages}", package)]
    presence = facts.value(driver.presence())
    if not stuck or presence is None or presence.rc != 0:
        return None
    brief = f"the installation of a kernel or of {driver.title} has not finished: {', '.join(stuck[:4])}"
    evidence = "dpkg -l: unpacked and not configured; /var/log/apt/term.log has the error"
    cause = "the driver's module does not build for that kernel, or the installation was interrupted or still runs"
    if view.has_api and (host in view.cluster.hosts.lb or name in nodes_in(view.observation.api)):
        return Finding(brief, evidence, cause, f"mlops-infra hosts patch {name}")
    if (system := facts.value(SYSTEM)) is None:
        return None
    attempts = []
    releases = {release_in(package) for package in stuck if package.startswith(("linux-image-", "linux-headers-"))}
    if releases := releases - {"", system.kernel}:
        names = "|".join(re.sub(r"[.+]", r"[\g<0>]", release) for release in sorted(releases))
        attempts.append(join(("apt-get", "purge", "-y", f'?and(?installed,?name("^linux-.*-({names})$"))')))
        cause += ". The command removes that kernel with its metapackages: install those again with a newer driver"
    if of_driver := [package for package in stuck if re.search(driver.packages, package)]:
        # A driver whose installation was only interrupted stays.
        attempts.append("{ dpkg --configure -a; apt-get install -y --fix-broken --no-remove; }")
        attempts.append(join(("apt-get", "remove", "-y", "--allow-change-held-packages", *of_driver)))
        cause += (
            ". If the driver still cannot be finished, the command removes its unfinished packages and those that "
            f"depend on them: then install a driver that builds for Linux {system.kernel}"
        )
    if not attempts:
        return None
    script = f"export DEBIAN_FRONTEND=noninteractive; {' || '.join(attempts)}"
    return Finding(brief, evidence, cause, on_host(name, script))


UNATTENDED = Check(
    "host.unattended",
    "Do unattended upgrades leave the cluster's packages alone?",
    Severity.WARNING,
    drifted("the file was edited or removed: the next unattended upgrade may restart containerd", *_UNATTENDED),
    "`host.unattended_upgrades: exclude` lists these packages in a file below /etc/apt/apt.conf.d.",
    plan=True,
    claims=_UNATTENDED,
)


PACKAGES = Check(
    "host.packages",
    "Are the packages installed, in the right version and on hold?",
    Severity.WARNING,
    drifted("a package was changed by hand, or its hold was removed: the next apt upgrade may change it", "^packages:"),
    "containerd and the Kubernetes packages are on hold: an unplanned upgrade can take API servers down.",
    plan=True,
    claims=("^packages:",),
)
