"""Operations that renew the certificates of the masters, and those of kubelets that have expired.

New files come first, on all masters: where all certificates have expired, etcd has no quorum and no API server is ready
before most masters have them. Then one master after the other puts them into use. The API servers restart last,
so that certificates are renewed also where no master may be interrupted.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from mlops_infra.core import (
    Command,
    Facts,
    Input,
    Inputs,
    Operation,
    OperationStatus,
    PutFile,
    Script,
    bracketed,
)
from mlops_infra.kube.probes import NODES
from mlops_infra.operations.scripted import done, operation, pending, unknown
from mlops_infra.render import render

__all__ = ["Renewal", "kubelet_certificate", "renewal_script"]

_MARK = "/var/lib/mlops-infra/operations/new-certificates"
"""Exists while a master has new certificates that are not in use yet."""
_RESTART_MARK = "/var/lib/mlops-infra/operations/old-api-server"
"""Exists from then on, until its API server has restarted."""
_KUBELET = "/var/lib/kubelet/pki/kubelet-client-{}.pem"
_MARKS = {"mark": _MARK, "restart_mark": _RESTART_MARK}
_KUBELET_ENDED = Command(
    "kubelet-certificate-ended",
    f"""pem={_KUBELET.format("current")}
[ ! -s "$pem" ] || openssl x509 -in "$pem" -noout -checkend 0 >/dev/null || echo ended""",
)
_SILENT = "the host was not queried"
_SETTLING = 240
"""Seconds in which API server and etcd must use new certificates and be ready."""


@dataclass(frozen=True, slots=True)
class Renewal:
    """The renewal of one master, if one of its certificates ends before `limit`. `address`, `port`: of its API
    server. `others`: URLs of the other API servers."""

    name: str
    address: str
    port: int
    limit: datetime
    others: tuple[str, ...] = ()

    def renew(self) -> Operation:
        """New files for everything that kubeadm renews: all certificates but the CAs, and the kubeconfigs."""

        def status(facts: Facts) -> OperationStatus:
            due = self._due(facts)
            if due is None:
                return unknown(_SILENT)
            due = {file: end for file, end in due.items() if file not in ("new", "restart")}
            if not due:
                return done()
            first, end = next(iter(due.items()))
            rest = f", {len(due) - 1} more before {self.limit:%Y-%m-%d}" if len(due) > 1 else ""
            word = "ended" if end < datetime.now(UTC) else "ends"
            return pending(f"{first} {word} on {end:%Y-%m-%d}{rest}")

        return operation(
            f"certificates-renew-{self.name}", f"new certificates for {self.name}", frozenset({self.look}), status,
            "certificates/renew", deadline=180, mark=_MARK,
        )  # fmt: skip

    def use(self) -> Operation:
        """Ends when API server and etcd use the new certificates, and all parts of this control plane run."""

        def status(facts: Facts) -> OperationStatus:
            due = self._due(facts)
            if due is None:
                return unknown(_SILENT)
            return pending("they are not in use yet") if due.keys() - {"restart"} else done()

        return operation(
            f"certificates-use-{self.name}", f"use the new certificates of {self.name}", frozenset({self.look}),
            status, "certificates/use", deadline=2 * _SETTLING + 60, **_values(self.address, self.port),
        )  # fmt: skip

    def restart(self) -> Operation:
        """Restarts the API server: its loopback certificate is in its memory, and ends a year after its start."""

        def status(facts: Facts) -> OperationStatus:
            due = self._due(facts)
            if due is None:
                return unknown(_SILENT)
            return pending("it renews its loopback certificate only when it starts") if due else done()

        # NODES: the guards of a restart need the API, which is down where all certificates have expired.
        return operation(
            f"certificates-restart-{self.name}", f"restart the API server of {self.name}",
            frozenset({self.look, NODES}), status, "certificates/restart", deadline=_SETTLING + 120, disruptive=True,
            others=self.others, **_values(self.address, self.port),
        )  # fmt: skip

    @property
    def look(self) -> Command:
        """The probe from which all three take their status."""
        script = render("certificates/look.sh.j2", limit=int(self.limit.timestamp()), **_MARKS)
        return Command("certificates-due", script, timeout=15)

    # ------------------------------------------------------------------------------------------------------------

    def _due(self, facts: Facts) -> dict[str, datetime] | None:
        """File → end, the first to end first; `new` while new certificates are not in use, then `restart`. None where
        the host was not queried."""
        answer = facts.value(self.look)
        if answer is None or answer.rc != 0:
            return None
        rows = (line.split(" ", 1) for line in answer.stdout.splitlines())
        return {file: datetime.fromtimestamp(int(end), UTC) for end, file in rows}


def kubelet_certificate(name: str, master: str) -> Operation:
    """A new client certificate for the kubelet of this node, signed on a master, if its own has expired.

    Kubelets renew theirs through the API. After that it is too late: a kubelet does not start with an expired one, and
    a master's starts the API server.
    """

    def status(facts: Facts) -> OperationStatus:
        answer = facts.value(_KUBELET_ENDED)
        if answer is None:
            return unknown(_SILENT)
        return pending("its own has expired or cannot be read") if answer.stdout.strip() else done()

    new, current = _KUBELET.format("renewed"), _KUBELET.format("current")

    def script(inputs: Inputs) -> Script:
        content = b64decode(inputs["certificate"].reveal())
        text = render("certificates/kubelet.sh.j2", new=new, current=current)
        return Script(text, (PutFile(new, content, mode=0o600, sensitive=True),))

    return Operation(
        f"certificates-kubelet-{name}", f"new certificate for the kubelet of {name}", frozenset({_KUBELET_ENDED}),
        status, script, inputs=(Input(master, render("certificates/kubelet-sign.sh.j2", node=name)),), deadline=60,
    )  # fmt: skip


def renewal_script(address: str, port: int, days: int, others: tuple[str, ...] = ()) -> str:
    """What the timer of a master runs: the same, for certificates that end within `days`."""
    return render("certificates/renewal.sh.j2", days=days, others=others, **_values(address, port))


def _values(address: str, port: int) -> Mapping[str, Any]:
    return {"address": bracketed(address), "port": port, "patience": _SETTLING, **_MARKS}
