"""`hosts trust`: host keys are shown, confirmed and pinned."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass

from mlops_infra.app.change import Person
from mlops_infra.app.hosts import KeyState, Shown, changed_problem, chosen, exit_code, pin, show_keys, transport_of
from mlops_infra.app.site.context import SiteContext
from mlops_infra.errors import ExitCode, UsageError

__all__ = ["HostKeys", "Trusted", "trust"]


@dataclass(frozen=True, slots=True)
class HostKeys:
    """Keys to be compared with the machines."""

    keys: tuple[Shown, ...]


@dataclass(frozen=True, slots=True)
class Trusted:
    """`refused`: changed keys that were not accepted."""

    keys: tuple[Shown, ...]
    refused: int

    @property
    def unreachable(self) -> int:
        return sum(one.state is KeyState.UNREACHABLE for one in self.keys)

    @property
    def exit_code(self) -> ExitCode:
        """1 and 4 where no key was pinned, 3 where some were."""
        return exit_code(len(self.keys) - self.refused - self.unreachable, self.unreachable, len(self.keys))


def trust(
    context: SiteContext, person: Person, names: Iterable[str], fingerprints: Sequence[str], *, replace: bool
) -> Trusted:
    """`fingerprints`: known from another source, they need no question. `replace`: changed keys are accepted as well.

    Raises Declined, and UsageError for `--yes` without a fingerprint: an unknown key is never accepted unseen.
    """
    wanted = chosen(context, names, bastion=True)
    seen: list[Shown] = []
    refused = 0
    # The bastion first: the hosts behind it can be reached only through it.
    for is_bastion in (True, False):
        group = [target for target in wanted.values() if (target.name == "bastion") is is_bastion]
        if not group:
            continue
        # A new transport for each group: it reads known_hosts once, and the bastion's key may just have been added.
        with closing(transport_of(context)) as transport:
            keys = show_keys(transport, context, group, fingerprints)
        person.show(HostKeys(tuple(keys)))
        changed = [k for k in keys if k.state is KeyState.CHANGED and (not replace or k.target.host_key)]
        for key in changed:
            person.show(changed_problem(key))
        accepted = [k for k in keys if k not in changed]
        unknown = [k for k in accepted if k.state in (KeyState.NEW, KeyState.CHANGED) and not k.sure]
        if unknown:
            _confirm(person, unknown, fingerprints)
        pin(context, accepted, replace_changed=replace)
        refused += len(changed)
        seen += keys
    return Trusted(tuple(seen), refused)


def _confirm(person: Person, keys: Sequence[Shown], fingerprints: Sequence[str]) -> None:
    if person.agreed_before:
        raise UsageError(
            f"--yes does not confirm unknown host keys: {', '.join(key.target.name for key in keys)}",
            cause="None of the given fingerprints belongs to these keys." if fingerprints else "",
            remedy="Add --fingerprint SHA256:… for each, or `host_key` to the host's ssh section in cluster.yaml.",
        )
    person.confirm(f"Trust {'this key' if len(keys) == 1 else f'these {len(keys)} keys'}?")
