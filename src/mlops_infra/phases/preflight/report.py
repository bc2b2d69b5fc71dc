"""The output of the preflight script of one host."""

from __future__ import annotations

from dataclasses import dataclass

__all__ = ["Attempt", "HostReport", "parse_report"]

Attempt = tuple[str, int, str]
"""Address or name, port, and outcome: `open`, `refused`, `timeout`, `blocked`, `unresolved` or `unknown`."""


@dataclass(frozen=True, slots=True)
class HostReport:
    """Prepared hosts report only the first four fields."""

    prepared: bool
    """The host has /var/lib/mlops-infra/manifest.json."""
    kubeadm: bool
    """The host has files that kubeadm writes when a node joins."""
    dropins: tuple[str, ...] = ()
    """Files with a CRI section for containerd."""
    advertised: str = ""
    """The address with which this master joined; empty on other hosts."""
    disk: int | None = None
    """Free MiB below /var/lib."""
    listening: frozenset[int] = frozenset()
    """TCP ports in use."""
    tcp: tuple[Attempt, ...] = ()
    """Connections to other hosts."""
    udp: tuple[Attempt, ...] = ()
    """Datagrams to other hosts."""
    outbound: tuple[Attempt, ...] = ()
    """TCP connections to package and image servers."""
    skipped: tuple[str, ...] = ()
    """Checks that could not run, as sentences."""
    mac: str = ""
    """The MAC address of the network card with the node's address."""
    source: str = ""
    """The address from which a master that has not joined yet connects to the others."""


def parse_report(stdout: str) -> HostReport:
    """`stdout` has one `key value` per line; a key may be repeated."""
    values: dict[str, list[str]] = {}
    for line in stdout.splitlines():
        key, _, value = line.partition(" ")
        values.setdefault(key, []).append(value.strip())
    disk = values.get("disk")
    return HostReport(
        prepared=values.get("prepared") == ["yes"],
        kubeadm=values.get("kubeadm") == ["yes"],
        dropins=tuple(values.get("dropin", ())),
        advertised="".join(values.get("advertised", ())),
        disk=int(disk[0]) // 1024 if disk and disk[0].isdigit() else None,
        listening=frozenset(int(port, 16) for port in values.get("listen", ())),
        tcp=tuple(_attempt(text) for text in sorted(values.get("tcp", ()))),
        outbound=tuple(_attempt(text) for text in sorted(values.get("outbound", ()))),
        udp=tuple(_attempt(text) for text in sorted(values.get("udp", ()))),
        skipped=tuple(values.get("skipped", ())),
        source="".join(values.get("source", ())),
        mac="".join(values.get("mac", ())),
    )


def _attempt(text: str) -> Attempt:
    address, port, outcome = text.split()
    return address, int(port), outcome
