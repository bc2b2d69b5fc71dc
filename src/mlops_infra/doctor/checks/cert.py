"""Certificates and credentials of the control plane."""

from __future__ import annotations

from datetime import timedelta

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict, on_host
from mlops_infra.doctor.evidence.masters import MASTER
from mlops_infra.doctor.evidence.needs import certificate_needs, master_needs
from mlops_infra.doctor.probes import CERTIFICATES, output_of, parse_certificates
from mlops_infra.doctor.view import View

_LEAF_BAD, _LEAF_SOON = timedelta(days=30), timedelta(days=45)
"""The timer of each master renews leaves 53 to 60 days before their end (phases/kubeadm/renewal.py)."""

_CA_BAD, _CA_SOON = timedelta(days=90), timedelta(days=365)

_PKI = "/etc/kubernetes/pki/"

_CAS = {f"{_PKI}ca.crt", f"{_PKI}front-proxy-ca.crt", f"{_PKI}etcd/ca.crt"}

_TIMER = "the weekly timer on this master (`mlops-infra logs renewal`)"

_ROTATION = "https://kubernetes.io/docs/tasks/tls/manual-rotation-of-ca-certificates/"

_SUPER_ADMIN = "/etc/kubernetes/super-admin.conf"


@Check.named("cert.expiry", Severity.ERROR, roles=MASTER, needs=certificate_needs)
def _certificates(view: View, host: str) -> Verdict:
    """Are the control plane's certificates valid for long enough? Reads the expiry of every certificate below
    /etc/kubernetes. A timer on each master renews them, except the CAs, 60 days before. Those that were not renewed are
    a warning 45 days before and an error 30 days before, CAs a warning one year before."""
    ends = parse_certificates(output_of(view.facts(host), CERTIFICATES))
    ends = {path: end for path, end in ends.items() if not path.startswith("/var/lib/kubelet/")}
    if not ends:
        return Skipped("no certificate could be read")
    found: list[tuple[Severity, str, str]] = []
    for path, end in sorted(ends.items()):
        soon, bad = (_CA_SOON, _CA_BAD) if path in _CAS else (_LEAF_SOON, _LEAF_BAD)
        if end is None:
            found.append((Severity.ERROR, path, "cannot be read"))
        elif end <= view.now:
            found.append((Severity.CRITICAL, path, f"expired at {end:%Y-%m-%d %H:%M} UTC"))
        elif end < view.now + soon:
            severity = Severity.ERROR if end < view.now + bad else Severity.WARNING
            found.append((severity, path, f"expires at {end:%Y-%m-%d %H:%M} UTC"))
    if not found:
        return OK
    found.sort()
    severity, path, words = found[0]
    has_leaf = any(p not in _CAS for _, p, _ in found)
    more = f" (and {len(found) - 1} more)" if len(found) > 1 else ""
    return Finding(
        f"the certificate {path} {words}{more}",
        "\n".join(f"{p} {w}" for _, p, w in found),
        f"{_TIMER} did not renew it, or the file was replaced by hand"
        if has_leaf
        else "CAs are not renewed automatically",
        "mlops-infra certs renew" if has_leaf else f"renew the CA by hand: {_ROTATION}",
        severity=Severity.ERROR if severity is Severity.CRITICAL else severity,
    )


@Check.named("cert.superadmin", Severity.WARNING, scope="cluster", needs=master_needs, advice=True)
def _super_admin(view: View, _: str) -> Verdict:
    """Is super-admin.conf still on a master? super-admin.conf bypasses RBAC, for the case that RBAC itself is broken.
    Keep it in a safe place, with the key of the backups."""
    there = tuple(
        m.name
        for m in view.cluster.hosts.masters
        for line in (output_of(view.facts(m.name), CERTIFICATES) or {}).get("certificate", ())
        if line.startswith(f"{_SUPER_ADMIN}\t")
    )
    if not there:
        return OK
    return Finding(
        f"super-admin.conf, which bypasses RBAC, is still on {', '.join(there)}",
        f"{_SUPER_ADMIN}: group system:masters",
        "kubeadm leaves it on the first master; admin.conf is enough for all work, and kubeadm can create it again",
        on_host(there[0], f"rm {_SUPER_ADMIN}"),
        hosts=there,
    )
