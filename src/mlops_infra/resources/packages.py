"""Debian packages: installed in a version that matches a pattern, and held."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from mlops_infra.core import Absent, Change, Facts, Handler, Kind, Package, PackageFact, Probe, Shell
from mlops_infra.resources.text import quote, transition

__all__ = ["APT_PRELUDE", "Packages"]

APT_PRELUDE = """\
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l NEEDRESTART_SUSPEND=1 APT_LISTCHANGES_FRONTEND=none
apt() {
  apt-get -q -y -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold -o Dpkg::Use-Pty=0 \\
    -o APT::Get::Remove=false -o APT::Get::AutomaticRemove=false "$@"
}
# Not every apt waits for the lock on the package lists, which the first boot's own update may hold for a while.
refresh() {
  tries=0
  while :; do
    rc=0; said=$(apt update "$@" 2>&1) || rc=$?
    [ "$rc" -ne 0 ] || return 0
    case $said in *lock*) tries=$((tries + 1)); [ "$tries" -lt 60 ] || break; sleep 5 ;; *) break ;; esac
  done
  printf '%s\\n' "$said"; return "$rc"
}
# After a power cut apt refuses to work until dpkg has finished. What is half unpacked only apt can install again.
finish() {
  [ -n "$(ls /var/lib/dpkg/updates; dpkg --audit)" ] || return 0
  dpkg --force-confold --configure -a || :
  apt install --fix-broken --no-install-recommends
}
"""
"""Calls apt so that it never prompts, removes no package, keeps changed configuration files, restarts no services and
waits for locks."""


@dataclass(frozen=True, slots=True)
class Packages:
    """A set of packages installed together: name → version glob (`1.31.4-*`), or None for any version.

    `hold` prevents upgrades by other tools; where only the hold is missing, only that is set. `hold=False` does not
    remove a hold. Packages in `remove` must not be installed. Where apt would remove any other, the change fails.

    `along`: packages that later steps of the host declare. When apt runs anyway, those that are missing and can be
    installed are added to the same transaction, which saves time. The later steps check and hold them.
    """

    name: str
    packages: Mapping[str, str | None]
    hold: bool = False
    remove: tuple[str, ...] = ()
    along: Mapping[str, str | None] = field(default_factory=dict)
    notifies: tuple[Handler, ...] = ()
    deadline: int = 1800

    @property
    def id(self) -> str:
        return f"packages:{self.name}"

    @property
    def title(self) -> str:
        return f"packages {', '.join(self.packages) or ', '.join(self.remove)}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset(Package(name) for name in (*self.packages, *self.remove, *self.along))

    def diff(self, facts: Facts) -> Change | None:
        now = {name: facts.value(Package(name)) for name in self.packages}
        wrong = [name for name, glob in self.packages.items() if not _satisfies(now[name], glob)]
        unheld = [n for n in self.packages if self.hold and (n in wrong or not _is_held(now[n]))]
        extra = [n for n in self.remove if facts.value(Package(n)) is not None]
        if not wrong and not unheld and not extra:
            return None
        lines = [transition(n, _version(now[n]), self.packages[n] or "installed") for n in wrong]
        lines += [transition(n, "not held", "held") for n in unheld if n not in wrong]
        lines += [transition(n, _version(facts.value(Package(n))), "removed") for n in extra]
        # Not those of another version: replacing them could interrupt a service.
        absent = [n for n in self.along if n not in self.packages and isinstance(facts.answer(Package(n)), Absent)]
        script = self._transaction(wrong, extra, absent) + _hold(unheld)
        if wrong or extra:
            script = APT_PRELUDE + script
        fresh = bool(wrong) and all(now[n] is None for n in wrong)
        return Change(
            self.id, self.title, Kind.CREATE if fresh else Kind.UPDATE, self._reason(wrong, unheld, extra, now),
            (Shell(self._said(wrong, extra), script, self.deadline),), "\n".join(lines),
            self.notifies if wrong or extra else (),
        )  # fmt: skip

    def _reason(
        self, wrong: list[str], unheld: list[str], extra: list[str], now: Mapping[str, PackageFact | None]
    ) -> str:
        missing = [n for n in wrong if now[n] is None]
        others = [n for n in wrong if n not in missing]
        loose = [n for n in unheld if n not in wrong]
        said = [(missing, "not installed"), (others, "of another version"), (loose, "not held"), (extra, "installed")]
        return "; ".join(f"{', '.join(names)} {what}" for names, what in said if names)

    def _said(self, wrong: list[str], extra: list[str]) -> str:
        said = [f"install {', '.join(wrong)}"] if wrong else []
        said += [f"remove {', '.join(extra)}"] if extra else []
        return " and ".join(said) or f"hold {', '.join(self.packages)}"

    def _transaction(self, wrong: list[str], extra: list[str], absent: list[str]) -> str:
        if not wrong and not extra:
            return ""
        # `name-` removes. In one transaction, packages that need one of two alternatives stay.
        own = " ".join([*(_wanted(n, self.packages[n]) for n in wrong), *(quote(f"{n}-") for n in extra)])
        more = " ".join(_wanted(n, self.along[n]) for n in absent)
        # An earlier transaction of this batch may have installed them.
        there = " && ".join(f"have {quote(n)} {quote(self.packages[n] or '*')}" for n in wrong)
        flags = "--no-install-recommends --allow-downgrades --allow-change-held-packages"
        lines = [
            f"flags='{flags}{' -o APT::Get::Remove=true' if extra else ''}'",
            'possible() { apt -s install $flags "$@" >/dev/null 2>&1; }',
            "attempt() {",
            "  finish || return",
            *([f'  possible "$@" {more} && set -- "$@" {more}'] if absent else []),
            *([f'  only_removes {quote(" ".join(extra))} "$@" || return'] if extra else []),
            '  apt install $flags "$@"',
            "}",
            f"set -- {own}",
            # Old lists lack a version, or name a file that the archive has dropped. They are updated only then: it
            # takes many seconds. An update fails for one broken repository, and still reads the others.
            ("" if extra else f"{there} || ")
            + '{ possible "$@" && attempt "$@"; } || { refresh || :; attempt "$@"; } || exit $?',
        ]
        return (_ONLY_REMOVES if extra else _HAVE) + "\n".join(lines) + "\n"


_ONLY_REMOVES = """\
only_removes() { # names, arguments of apt
  shown=$1; shift
  steps=$(apt -s install $flags "$@") || return
  for name in $(printf '%s\\n' "$steps" | sed -nE 's/^(Remv|Purg) ([^ ]*).*/\\2/p'); do
    case " $shown " in *" $name "*) continue ;; esac
    echo "E: apt would also remove $name, which is not in the plan"; return 100
  done
}
"""
_HAVE = """\
have() { # name glob
  v=$(dpkg-query -W -f '${db:Status-Status} ${Version}' "$1" 2>/dev/null) || return 1
  case $v in "installed "$2) ;; *) return 1 ;; esac
}
"""


def _wanted(name: str, glob: str | None) -> str:
    return quote(f"{name}={glob}" if glob else name)


def _hold(names: list[str]) -> str:
    if not names:
        return ""
    # apt-mark takes the dpkg lock too, and does not wait for it.
    return (
        f"tries=0\nuntil apt-mark hold {' '.join(map(quote, names))}; do\n"
        "  tries=$((tries + 1)); [ $tries -lt 60 ] || exit 1; sleep 5\ndone\n"
    )


def _satisfies(fact: PackageFact | None, glob: str | None) -> bool:
    return fact is not None and (glob is None or fnmatchcase(fact.version, glob))


def _is_held(fact: PackageFact | None) -> bool:
    return fact is not None and fact.held


def _version(fact: PackageFact | None) -> str:
    return "(none)" if fact is None else fact.version
