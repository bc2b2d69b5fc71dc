"""File permissions of keys and kubeconfigs."""

from __future__ import annotations

from shlex import join

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict, on_host
from mlops_infra.doctor.evidence.masters import MASTER, master_lines
from mlops_infra.doctor.probes import control_plane_of_masters
from mlops_infra.doctor.view import View


@Check.named("pki.keys", Severity.WARNING, roles=MASTER, needs=control_plane_of_masters)
def _open_keys(view: View, host: str) -> Verdict:
    """Can only root read the keys of the control plane? Private keys and kubeconfigs in /etc/kubernetes must have mode
    0600: they give full control of the cluster."""
    lines = master_lines(view, host)
    if lines is None:
        return Skipped("the master did not respond")
    paths = lines.get("open", ())
    if not paths:
        return OK
    return Finding(
        f"users other than root can read {paths[0]}" + (f" (and {len(paths) - 1} more)" if len(paths) > 1 else ""),
        "\n".join(paths[:8]),
        "it was copied, restored or edited with a wrong umask",
        on_host(host, f"chmod 600 {join(paths)}"),
    )
