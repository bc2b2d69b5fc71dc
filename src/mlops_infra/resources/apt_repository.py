"""apt repositories in deb822 form, each with its own pinned key."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import Action, Change, Command, CommandFact, Facts, Handler, Kind, Probe, Shell
from mlops_infra.resources.file import File
from mlops_infra.resources.packages import APT_PRELUDE
from mlops_infra.resources.text import digest, quote, transition

__all__ = ["AptRepository", "LocalIndex"]


@dataclass(frozen=True, slots=True)
class LocalIndex:
    """A verified copy of the index of a flat repository, which apt reads instead of the repository's own.

    `release` is an InRelease with the digest of `packages`, signed by `key`. These two differ between workstations.
    """

    packages: bytes = field(repr=False)
    release: bytes = field(repr=False)
    key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class AptRepository:
    """A package repository. `key` is ASCII-armoured; the caller has checked its fingerprint.

    A flat repository has `suites="./"` (or `/`) and no components. A new or changed entry reads the package lists of
    this repository alone; a renewed key does not, because the lists on the host stay valid. Old one-line entries for
    the same URI and suite are commented out: two of them with different keys stop apt.

    With `index` apt takes only the packages from `uri`, and checks them against the digests in that index. This needs
    no `trusted=yes`: a list of mirrors can name one place for indexes and another for packages (apt-transport-mirror).
    """

    name: str
    uri: str
    key: bytes = field(repr=False)
    suites: str = "./"
    components: str = ""
    architectures: str = ""
    replaces: tuple[str, ...] = ()
    """More one-line entries to comment out, as `URI SUITE`; `*` stands for any text without slash and space."""
    notifies: tuple[Handler, ...] = ()
    deadline: int = 600
    index: LocalIndex | None = None

    @property
    def id(self) -> str:
        return f"apt-repository:{self.name}"

    @property
    def title(self) -> str:
        return f"apt repository {self.name}"

    @property
    def files(self) -> tuple[File, ...]:
        """The source entry is the last one. Those that differ between workstations have no content here."""
        return (*(replace(file, content=b"") for file in self._signature_files), *self._exact_files)

    @property
    def _directory(self) -> str:
        """Of the local index. apt keeps lists by their address, and ignores one that is older than the last."""
        return f"/etc/apt/mlops-infra/{self.name}-{digest(self.index.packages if self.index else b'')[:12]}"

    @property
    def _signature_files(self) -> tuple[File, ...]:
        if self.index is None:
            return ()
        directory = self._directory
        return File(f"{directory}/key.asc", self.index.key), File(f"{directory}/InRelease", self.index.release)

    @property
    def _exact_files(self) -> tuple[File, ...]:
        if self.index is None:
            key = File(f"/etc/apt/keyrings/{self.name}.asc", self.key)
            return key, self._source_file(self.uri, self.suites, key.path)
        directory = self._directory
        mirrors = File(f"{directory}/mirrors", f"file:{directory}/\ttype:index\n{self.uri}\ttype:deb\n")
        source = self._source_file(f"mirror+file:{mirrors.path}", "./", f"{directory}/key.asc")
        return File(f"{directory}/Packages", self.index.packages), mirrors, source

    @property
    def _source_path(self) -> str:
        return f"/etc/apt/sources.list.d/{self.name}.sources"

    def _source_file(self, uri: str, suites: str, key_path: str) -> File:
        text = f"# Written by mlops-infra; changes are overwritten.\nTypes: deb\nURIs: {uri}\n"
        text += f"Suites: {suites}\n" + (f"Components: {self.components}\n" if self.components else "")
        text += f"Architectures: {self.architectures}\n" if self.architectures else ""
        return File(self._source_path, f"{text}Signed-By: {key_path}\n")

    @property
    def _old_entries(self) -> Command:
        files = ("/etc/apt/sources.list", "/etc/apt/sources.list.d/*.list")
        entries = " ".join(f"-e {quote(pattern)}" for pattern in self._patterns)
        return Command(f"{self.id}:one-line", f"grep -h {entries} -- {' '.join(files)} 2>/dev/null || :\n", files=files)

    @property
    def _patterns(self) -> tuple[str, ...]:
        return tuple(_entry(entry) for entry in (f"{self.uri} {self.suites}", *self.replaces))

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self._old_entries}).union(*(file.probes() for file in self.files))

    def diff(self, facts: Facts) -> Change | None:
        files = self._file_changes(facts)
        old = facts.value(self._old_entries)
        entries = old.stdout.strip().splitlines() if isinstance(old, CommandFact) else []
        if not files and not entries:
            return None
        actions: list[Action] = [action for change in files for action in change.actions]
        if entries:
            actions.append(Shell("retire one-line entries", self._retire()))
        if entries or self.index or self._exact_files[-1].diff(facts):
            actions.append(Shell(f"read the lists of {self.name}", self._refresh(), self.deadline))
        reasons = [f"{change.title}: {change.reason}" for change in files]
        reasons += ["an old entry for the same repository"] if entries else []
        diff = [change.diff for change in files if change.diff]
        diff += [transition("entry", line, "(commented out)") for line in entries]
        created = len(files) == len(self.files) and all(change.kind is Kind.CREATE for change in files)
        return Change(
            self.id, self.title, Kind.CREATE if created else Kind.UPDATE, "; ".join(reasons), tuple(actions),
            "\n".join(diff), self.notifies, wants=frozenset().union(*(change.wants for change in files)),
        )  # fmt: skip

    def _file_changes(self, facts: Facts) -> list[Change]:
        exact = [change for file in self._exact_files if (change := file.diff(facts))]
        signatures = [change for file in self._signature_files if (change := file.diff(facts))]
        if not exact and all(change.kind is Kind.UPDATE for change in signatures):
            return []  # Another workstation has signed the same index.
        # Thousands of lines of an index would hide the rest of the plan.
        hidden = {f"file:{self._directory}/{name}" for name in ("key.asc", "InRelease", "Packages")}
        return [
            replace(change, diff="", wants=frozenset()) if change.resource in hidden else change
            for change in (*signatures, *exact)
        ]

    def _retire(self) -> str:
        script = 'for f in /etc/apt/sources.list /etc/apt/sources.list.d/*.list; do\n  [ -f "$f" ] || continue\n'
        for pattern in self._patterns:
            edit = rf"\|{pattern.replace('|', '[|]')}|s|^|# mlops-infra: |"
            script += f'  sed -i {quote(edit)} "$f"\n'
        return script + "done\n"

    def _refresh(self) -> str:
        return (
            f"{APT_PRELUDE}refresh -o Dir::Etc::sourcelist={quote(self._source_path)} -o Dir::Etc::sourceparts=- "
            "-o APT::Get::List-Cleanup=0 -o APT::Update::Error-Mode=any\n"
        )


def _entry(entry: str) -> str:
    """A basic regular expression for one-line entries with this URI and suite, whatever their options and components.

    The suite of a flat repository ends with a slash, and nothing follows it.
    """
    uri, _, suite = entry.rpartition(" ")
    begin = r"^[[:space:]]*deb\(-src\)\{0,1\}[[:space:]]\{1,\}\(\[[^]]*\][[:space:]]*\)\{0,1\}"
    end = f"{_regex(suite)}[[:space:]]"
    if suite.endswith("/"):
        end = ("[.]\\{0,1\\}/" if suite in ("/", "./") else _regex(suite)) + "[[:space:]]*$"
    return rf"{begin}{_regex(uri.rstrip('/'))}/*[[:space:]]\{{1,\}}{end}"


def _regex(text: str) -> str:
    """A basic regular expression for this text, in which `*` is a wildcard."""
    return "".join(f"[{c}]" if c in ".$" else f"\\{c}" if c in "\\[]^" else c for c in text).replace(
        "*", "[^/[:space:]]*"
    )
