"""The last lines of `up`: what is left to do."""

from __future__ import annotations

from shlex import join
from typing import Any

from mlops_infra.app.next_steps import MissingNames, NextSteps
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.terminal.console import Style

__all__ = ["next_steps_shape", "next_steps_text"]

_GRANT = ("--for", "ada", "--out", "ada.kubeconfig")


def next_steps_text(steps: NextSteps, style: Style, program: tuple[str, ...]) -> str:
    """Empty if nothing is left to do. `program`: `mlops-infra` with the options that select this platform."""
    paragraphs = []
    if steps.dns:
        lines = _dns_lines(steps.dns)
        if "--lab" in program:
            lines.append("In the lab neither is needed: `mlops-infra lab run -- COMMAND` resolves these names.")
        paragraphs.append(lines)
    if steps.grant:
        command = join((*program, *steps.grant, *_GRANT))
        paragraphs.append(["Give the first person access, here under the name ada:", f"    {command}"])
    if not paragraphs:
        return ""
    lines = ["", style.strong("Left to do:")]
    for number, (first, *rest) in enumerate(paragraphs, 1):
        lines.append(f"{number}. {first}")
        lines += [f"   {line}" for line in rest]
    return "\n".join(lines)


def next_steps_shape(steps: NextSteps) -> dict[str, Any]:
    """The field `next_steps` of docs/reference/json.md."""
    dns = steps.dns
    return {
        "dns_record": _record(dns) if dns else None,
        "hosts_line": _hosts_line(dns) if dns else None,
        "needs_first_grant": bool(steps.grant),
    }


def _dns_lines(dns: MissingNames) -> list[str]:
    lines = [
        f"This machine does not resolve the platform's names to {dns.address}. Create this DNS record:",
        f"    {_record(dns)}",
    ]
    if line := _hosts_line(dns):
        lines += [
            "For a trial, add this line to /etc/hosts on each laptop instead, and later the name of each endpoint:",
            f"    {line}",
        ]
    return lines


def _record(dns: MissingNames) -> str:
    if not is_address(dns.address):
        return f"*.{dns.domain}. IN CNAME {dns.address}."
    kind = "AAAA" if ":" in dns.address else "A"
    return f"*.{dns.domain}. IN {kind} {dns.address}"


def _hosts_line(dns: MissingNames) -> str | None:
    """None where the platform is known only by a name: a hosts file needs an address."""
    if not is_address(dns.address):
        return None
    return " ".join((dns.address, *dns.names))
