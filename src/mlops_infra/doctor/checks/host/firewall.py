"""A firewall of the host's own: ufw or firewalld."""

from __future__ import annotations

from dataclasses import replace

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict, on_host
from mlops_infra.doctor.evidence.needs import firewall_needs
from mlops_infra.doctor.probes import firewall
from mlops_infra.doctor.view import View
from mlops_infra.phases.preflight.host_firewall import firewall_findings
from mlops_infra.phases.preflight.report import parse_report


@Check.named("host.firewall", Severity.ERROR, needs=firewall_needs)
def _firewall(view: View, host: str) -> Verdict:
    """Does the host's own firewall let the platform's traffic pass? Reads the rules of ufw and firewalld, as preflight
    does on a new host. It is a warning if only clients are blocked, or if rules that are not read may allow more."""
    rules = view.facts(host).value(firewall(view.cluster.host_named(host)))
    if rules is None:
        return Skipped("the rules could not be read")
    # Preflight checks all the traffic of a host only if it is new.
    report = replace(parse_report(rules.stdout), is_new=True)
    findings = tuple(
        Finding(
            blocked.brief,
            cause=blocked.cause,
            remedy=on_host(host, blocked.remedy),
            severity=Severity.ERROR if blocked.severity == "refuse" else Severity.WARNING,
        )
        for blocked in firewall_findings(view.cluster, {host: report})
    )
    return findings or OK
