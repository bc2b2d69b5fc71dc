"""`doctor bundle`: one archive without secrets for those who help, with the data of all hosts that still respond."""

from __future__ import annotations

import io
import os
import platform as python_platform
import re
import secrets as randomness
import tarfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pydantic import BaseModel

from mlops_infra import __version__
from mlops_infra.app.change import Person
from mlops_infra.app.doctor.diagnose import examine
from mlops_infra.app.hosts import chosen, exit_code
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import Record, ask_masters
from mlops_infra.app.site.recorded_values import open_running_site
from mlops_infra.app.site.secrets import resolve
from mlops_infra.app.site.ssh_targets import AskPassword, transport_of
from mlops_infra.common.files import open_atomically
from mlops_infra.doctor.collect import api_script, host_script, sections
from mlops_infra.doctor.diagnosis import Diagnosis
from mlops_infra.doctor.scrub import Scrubber
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.transport import Target, Transport
from mlops_infra.transport.ssh import ask_once

__all__ = [
    "Bounds",
    "Collected",
    "SupportBundle",
    "archive",
    "collect",
    "create_bundle",
    "default_path",
    "in_background",
    "known_secrets",
    "local_files",
]

_RUNS, _RUN_FILE = 3, 200_000
_MIB = 1 << 20
_HOST_MOST = 6 * _MIB
_LONG = 15
_OF_FILES = re.compile(r"(?m)(?:^(?=AGE-SECRET)|(?:client-key-data|token|password): *\"?)([^\s\"]+)")
"""Secrets in age's key files and in kubeconfigs."""


@dataclass(frozen=True, slots=True)
class Bounds:
    """`seconds`: time for all queries to hosts; `size`: bytes of text in total; `minutes`: length of the journal."""

    seconds: float = 60.0
    size: int = 50 * _MIB
    minutes: int = 120


@dataclass(slots=True)
class Collected:
    """`files`: path in the archive → scrubbed text. `missing`: path → why it is missing. `cut`: incomplete paths."""

    cluster: str
    at: datetime
    files: dict[str, str] = field(default_factory=dict)
    missing: dict[str, str] = field(default_factory=dict)
    cut: list[str] = field(default_factory=list)
    seconds: float = 0.0

    @property
    def size(self) -> int:
        return sum(len(text) for text in self.files.values())


Pages = Callable[[Collected, Diagnosis | None, str], Mapping[str, str]]
"""Makes the pages of the archive, by name. Without a diagnosis the text says why there is none."""


@dataclass(frozen=True, slots=True)
class SupportBundle:
    """The archive that was written, and its `size` in bytes. `pages`: its files besides those of `collected`."""

    path: Path
    size: int
    pages: tuple[str, ...]
    collected: Collected
    hosts: tuple[str, ...]

    @property
    def exit_code(self) -> ExitCode:
        silent = sum(f"hosts/{name}" in self.collected.missing for name in self.hosts)
        return exit_code(len(self.hosts) - silent, silent, len(self.hosts))


def create_bundle(
    request: Request, person: Person, bounds: Bounds, make_pages: Pages, out_file: Path | None = None
) -> SupportBundle:
    """Collects the data of the hosts while the doctor examines them, and writes both without secrets.

    `out_file`: the archive; None for a new file in the working directory.
    """
    context = open_running_site(request.config, person.ask_secret, lab=request.lab)
    hosts = chosen(context, request.limit)
    path = out_file or default_path(context.cluster, datetime.now(UTC))
    person.note(f"collecting from {len(hosts)} hosts, for at most {bounds.seconds:.0f} s")
    # Both connect to the hosts; the password is asked for once.
    password = ask_once(person.ask_secret)
    examined = in_background(lambda: _diagnosis(request, password))
    with closing(transport_of(context, password)) as transport:
        # This workstation may lack the generated secrets, or have old ones.
        record = in_background(lambda: ask_masters(context, transport))(bounds.seconds / 5)
        recorded = [one.reveal() for one in record.secrets.values()] if isinstance(record, Record) else []
        scrub = Scrubber((*known_secrets(context), *recorded))
        found = collect(context, transport, hosts, bounds, scrub)
    result = examined(bounds.seconds - found.seconds)
    diagnosis = result.scrubbed(scrub) if isinstance(result, Diagnosis) else None
    why_none = result.brief if isinstance(result, InfraError) else f"It had not ended within {bounds.seconds:.0f} s."
    found.files |= local_files(context, scrub)
    pages = {name: scrub(text) for name, text in make_pages(found, diagnosis, why_none).items()}
    return SupportBundle(path, archive(path, found, pages), tuple(pages), found, tuple(hosts))


def _diagnosis(request: Request, password: AskPassword) -> Diagnosis:
    with open_platform(request, password) as platform:
        return examine(platform).diagnosis


def default_path(cluster: Cluster, at: datetime) -> Path:
    return Path(f"{cluster.name}-support-{at:%Y%m%dT%H%M%SZ}.tar.gz")


def collect(
    context: SiteContext, transport: Transport, targets: Mapping[str, Target], bounds: Bounds, scrub: Scrubber
) -> Collected:
    """Queries all hosts in parallel, and the API through one master. Changes nothing; a missing host is no error."""
    started = time.monotonic()
    found = Collected(context.cluster.name, datetime.now(UTC))
    share = min(_HOST_MOST, bounds.size // max(1, len(targets) + 1))
    asking = _Asking(
        context.cluster, transport, targets, bounds, share, f"@@{randomness.token_hex(12)}", started + bounds.seconds
    )
    outputs = _hosts(asking)
    for name in targets:
        answer = outputs.get(name, f"no response within {bounds.seconds:.0f} s")
        _put(found, f"hosts/{name}", answer, asking.mark, scrub)
    _put(found, "cluster", _api(asking), asking.mark, scrub)
    found.seconds = time.monotonic() - started
    return found


@dataclass(frozen=True, slots=True)
class _Asking:
    """The same for all hosts. `share`: most bytes of one response. `ends`: deadline, as time.monotonic()."""

    cluster: Cluster
    transport: Transport
    targets: Mapping[str, Target]
    bounds: Bounds
    share: int
    mark: str
    ends: float

    @property
    def left(self) -> float:
        return self.ends - time.monotonic()


Answer = bytes | str
"""The output of a script, or why there is none."""


def _put(found: Collected, place: str, answer: Answer, mark: str, scrub: Scrubber) -> None:
    if isinstance(answer, str):
        found.missing[place] = scrub(answer)
        return
    parts, whole = sections(answer.decode("utf-8", "replace"), mark)
    for name, text in parts.items():
        found.files[f"{place}/{_safe(name)}.txt"] = scrub(text)
    if not parts:
        found.missing[place] = "the response was empty"
    elif not whole:
        found.cut.append(place)


def _safe(name: str) -> str:
    """A host chooses the names of its sections: they must not lead out of its directory."""
    parts = [re.sub(r"[^A-Za-z0-9._-]", "-", part)[:150] for part in name.split("/")]
    return "/".join(part for part in parts if part.strip(".")) or "unnamed"


def _hosts(asking: _Asking) -> Mapping[str, Answer]:
    outputs: dict[str, Answer] = {}
    targets, bounds = asking.targets.values(), asking.bounds

    def one(target: Target) -> None:
        host = asking.cluster.host_named(target.name)
        script = host_script(asking.cluster, host, asking.mark, minutes=bounds.minutes, limit=asking.share)
        # A third of the time is left for the API and for late responses.
        outputs[target.name] = _exchange(asking, target, script, max(3.0, asking.left * 2 / 3))

    threads = [threading.Thread(target=one, args=(t,), daemon=True, name=f"bundle-{t.name}") for t in targets]
    for thread in threads:
        thread.start()
    for thread in threads:
        # Daemon threads: one that hangs does not stop the program; its host is reported as missing.
        thread.join(max(0.0, asking.left - bounds.seconds / 4))
    return dict(outputs)


def _exchange(asking: _Asking, target: Target, script: str, deadline: float) -> Answer:
    """The output until the time or size limit; a truncated output is better than none."""
    pieces: list[bytes] = []

    def keep(piece: bytes) -> None:
        if sum(map(len, pieces)) < asking.share:
            pieces.append(piece)

    try:
        reply = asking.transport.connect(target).exchange("sh -s", script.encode(), deadline=deadline, sink=keep)
    except InfraError as error:
        return b"".join(pieces) or error.brief
    if not pieces and reply.rc:
        return f"the script exited with {reply.rc}"
    return b"".join(pieces)


def _api(asking: _Asking) -> Answer:
    """The output from the first master whose own API server is ready."""
    for host in (m for m in asking.cluster.hosts.masters if m.name in asking.targets):
        if asking.left < 1:
            return "there was no time left"
        script = api_script(host, asking.mark, limit=asking.share)
        answer = _exchange(asking, asking.targets[host.name], script, min(asking.left, 30.0))
        if isinstance(answer, bytes) and answer:
            return answer
    return "no API server is ready"


# ---- what the workstation knows ----------------------------------------------------------------------------------


def known_secrets(context: SiteContext) -> tuple[str, ...]:
    """All secrets of this platform on the workstation: they are masked wherever they appear."""
    found: list[str] = []
    for number, source in enumerate(_sources(context.cluster)):
        if not source.generate:
            try:
                found.append(resolve(source, f"secret-{number}", context.site).reveal())
            except InfraError:
                continue  # a secret that cannot be read here cannot get into the bundle from here either
    for path in _inside(context.site.secrets):
        if path.is_file():
            text = path.read_text("utf-8", "replace")
            found += [text.strip(), *(line for line in text.splitlines() if len(line) > _LONG)]
    for path in (*context.site.directory.glob("backup-key*"), context.site.kubeconfig):
        if path.is_file():
            found += [word for word in _OF_FILES.findall(path.read_text("utf-8", "replace")) if len(word) > _LONG]
    return tuple(found)


def _sources(value: Any) -> Iterator[SecretSource]:
    if isinstance(value, SecretSource):
        yield value
    elif isinstance(value, BaseModel):
        for name in type(value).model_fields:
            yield from _sources(getattr(value, name))
    elif isinstance(value, Mapping):
        for one in value.values():
            yield from _sources(one)
    elif isinstance(value, tuple | list | set | frozenset):
        for one in value:
            yield from _sources(one)


def _inside(directory: Path) -> Iterable[Path]:
    return sorted(directory.iterdir()) if directory.is_dir() else ()


def local_files(context: SiteContext, scrub: Scrubber) -> dict[str, str]:
    """cluster.yaml, versions, and the logs of the last runs."""
    found = {
        "local/cluster.yaml.txt": context.site.config.read_text("utf-8", "replace"),
        "local/versions.txt": f"mlops-infra {__version__}\nPython {python_platform.python_version()}\n"
        f"{python_platform.platform()}\n",
    }
    runs = [path for path in _inside(context.site.runs) if path.is_dir()][-_RUNS:]
    for run in runs:
        for path in _inside(run):
            if path.is_file() and path.suffix in (".jsonl", ".log", ".json"):
                found[f"local/runs/{_safe(run.name)}/{_safe(path.name)}.txt"] = _end_of(path)
    return {name: scrub(text) for name, text in found.items()}


def _end_of(path: Path) -> str:
    with path.open("rb") as source:
        size = source.seek(0, os.SEEK_END)
        source.seek(max(0, size - _RUN_FILE))
        text = source.read().decode("utf-8", "replace")
    # The first line may be cut, and could lack the word that marks a secret.
    return text if size <= _RUN_FILE else text.partition("\n")[2]


def archive(path: Path, found: Collected, pages: Mapping[str, str]) -> int:
    """Writes the files and `pages` into one directory of the archive, with mode 0600. Returns its size in bytes.

    Raises InfraError if it cannot be written.
    """
    name = path.name.removesuffix(".gz").removesuffix(".tar").removesuffix(".tgz")
    try:
        with open_atomically(path, 0o600) as out, tarfile.open(fileobj=out, mode="w:gz") as tar:
            for place, text in {**pages, **found.files}.items():
                content = text.encode("utf-8", "replace")
                entry = tarfile.TarInfo(f"{name}/{place}")
                entry.size, entry.mode, entry.mtime = len(content), 0o600, int(found.at.timestamp())
                tar.addfile(entry, io.BytesIO(content))
    except OSError as error:
        raise InfraError(
            f"{path} cannot be written: {error.strerror}", remedy="Choose another file: --out FILE."
        ) from error
    return path.stat().st_size


def in_background(work: Callable[[], Any]) -> Callable[[float], Any]:
    """Starts `work`; the returned function waits that many seconds for its result, and returns None if it is late."""

    done: list[Any] = []

    def run() -> None:
        try:
            done.append(work())
        except InfraError as error:
            done.append(error)

    thread = threading.Thread(target=run, daemon=True, name="bundle-doctor")
    thread.start()

    def wait(seconds: float) -> Any:
        thread.join(max(0.0, seconds))
        return done[0] if done else None

    return wait
