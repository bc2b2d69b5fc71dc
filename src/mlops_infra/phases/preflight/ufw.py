"""Whether ufw lets a connection pass, by its rules in the kernel, and the commands that allow it."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Network

from mlops_infra.phases.preflight.flows import Flow
from mlops_infra.phases.preflight.ports import CLIENTS

__all__ = ["Ufw"]

_CHAINS = {"in": "INPUT", "out": "OUTPUT", "routed": "FORWARD"}
_OPTION = re.compile(r"(! )?(--?[A-Za-z][\w-]*)(?: (?![!-])(\S+))?")
_NUMBERS = {"6": "tcp", "17": "udp", "112": "vrrp"}


class Ufw:
    """`lines`: of iptables-save, so that application profiles and before.rules count too.

    `card`: the interface of the host's address. `own`: its addresses. `inside`: all peers that are no clients.
    """

    name = "ufw"
    is_certain = True

    def __init__(self, lines: Iterable[str], card: str, own: Collection[str], inside: Collection[str]) -> None:
        self._card = card
        self._own = [IPv4Network(one) for one in own]
        self._inside = {one: IPv4Network(one) for one in inside}
        self._policies: dict[str, str] = {}
        self._rules: dict[str, list[dict[str, str]]] = {}
        for line in lines:
            if line.startswith(":"):
                chain, self._policies[chain], *_ = line[1:].split()
                continue
            options = _OPTION.findall(re.sub(r'"(\\.|[^"])*"', "text", line))
            rule = {f"{negated.strip()}{option}": value for negated, option, value in options if option != "-m"}
            self._rules.setdefault(rule.pop("-A", ""), []).append(rule)

    def allows(self, flow: Flow) -> bool:
        # FORWARD has no policy here: the pod network adds its own rules to it, after those of ufw.
        chain = _CHAINS[flow.direction]
        return (self._verdict(chain, flow) or self._policies.get(chain, "ACCEPT")) == "ACCEPT"

    def commands(self, blocked: Iterable[Flow]) -> Iterator[str]:
        """Whole hosts are allowed, so that the rules still fit when an add-on is enabled."""
        own = (rule for chain in _CHAINS.values() for rule in self._rules.get(f"ufw-user-{chain.lower()}", ()))
        allow = "prepend allow" if any(rule.get("-j") in ("DROP", "REJECT") for rule in own) else "allow"
        for flow in blocked:
            if flow.peer == CLIENTS:
                yield f"ufw {allow} {flow.port}/{flow.protocol}"
            elif flow.direction == "routed":
                yield from (f"ufw route {allow} from {flow.peer}", f"ufw route {allow} to {flow.peer}")
            else:
                yield f"ufw {allow} {'from' if flow.direction == 'in' else 'out to'} {flow.peer}"

    def _verdict(self, chain: str, flow: Flow) -> str:
        """Empty if the chain returns. A rule with a condition that is not understood counts only where it accepts."""
        for rule in self._rules.get(chain, ()):
            if (matches := self._matches(rule, flow)) is False:
                continue
            target = rule.get("-j", "")
            verdict = target if target in ("ACCEPT", "DROP", "REJECT") else self._verdict(target, flow)
            if verdict == "ACCEPT" or (matches and (verdict or target == "RETURN")):
                return verdict
        return ""

    def _matches(self, rule: Mapping[str, str], flow: Flow) -> bool | None:
        answers = [self._holds(option, value, flow) for option, value in rule.items()]
        return False if False in answers else None if None in answers else True

    def _holds(self, option: str, value: str, flow: Flow) -> bool | None:
        far, near = ("-d", "-s") if flow.direction == "out" else ("-s", "-d")
        if option == far:
            network = IPv4Network(value)
            if flow.peer == CLIENTS:
                return None if network not in self._inside.values() else False
            return self._inside[flow.peer].subnet_of(network)
        if option == near and flow.direction != "routed":
            return any(one.subnet_of(IPv4Network(value)) for one in self._own)
        if option in ("-i", "-o"):
            card = "cni0" if "/" in flow.peer else self._card
            return card.startswith(value[:-1]) if value.endswith("+") else card == value
        if option in ("--dport", "--dports"):
            ranges = (one.split(":") for one in value.split(","))
            return any(int(ends[0]) <= flow.port <= int(ends[-1]) for ends in ranges)
        return {
            "-p": _NUMBERS.get(value, value) == flow.protocol,
            "--sport": False,
            "--ctstate": "NEW" in value.split(","),
            "--state": "NEW" in value.split(","),
            "--dst-type": value == "LOCAL",
            **dict.fromkeys(("-j", "--comment", "--reject-with"), True),
        }.get(option)
