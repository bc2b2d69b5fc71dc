"""What the masters record of a platform: the applied cluster.yaml, its history, secrets and backup recipients."""

from __future__ import annotations

import hashlib
import json
import queue
import re
import threading
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import groupby

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.running_values import values_in
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.core import ABSENT, Facts, ReadText, Secret
from mlops_infra.engine.failed_reads import FailedReads, failed_reads
from mlops_infra.engine.manifest import read_manifest
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.protocol.wire import ShWire
from mlops_infra.engine.quorum import majority
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.omitted import Values
from mlops_infra.phases.record_probes import (
    CONFIG,
    DUMP_KEYS,
    ENCRYPTION_KEY,
    FORMAT_FILE,
    LOG,
    PROBES,
    RECIPIENT,
    SECRETS,
    TIMER_KEYS,
    VALUES,
)
from mlops_infra.transport import Transport

__all__ = [
    "BACKUP_FILES",
    "CONFIG_FILES",
    "Applied",
    "Record",
    "ask_masters",
    "digest_of",
    "format_in",
    "record_of",
    "secrets_in",
]

CONFIG_FILES = (CONFIG, LOG)
"""The files that show which cluster.yaml is the current one."""
BACKUP_FILES = (RECIPIENT, TIMER_KEYS, DUMP_KEYS, CONFIG)
"""The files that name the keys for which a backup is encrypted."""
_LINE = re.compile(r"^(-|\d[\dT:.-]+Z) ([0-9a-f]{64}) ?(.*)$", re.MULTILINE)
_PUBLIC_KEY = re.compile(r"\bage1[0-9a-z]{58}\b")


@dataclass(frozen=True, slots=True, order=True)
class Applied:
    """One cluster.yaml that was applied. `time` (ISO 8601) and `who` are empty if the log does not have it."""

    time: str
    digest: str
    who: str = ""

    @property
    def by(self) -> str:
        """Follows the word "applied"."""
        if not self.time:
            return "by a release that did not note who or when"
        return f"by {self.who or 'an unknown user'} at {self.time[:19].replace('T', ' ')} UTC"


@dataclass(frozen=True, slots=True)
class Record:
    """What the masters agree on; where they differ, what the one has that was changed last."""

    config: str = field(default="", repr=False)
    """cluster.yaml without its timeouts; empty if none was applied yet."""
    history: tuple[Applied, ...] = ()
    """Oldest first. The last is `config`."""
    secrets: Mapping[str, Secret] = field(default_factory=dict)
    recipient: str = ""
    """The platform's own public backup key, which cluster.yaml need not name."""
    others: tuple[str, ...] = ()
    """The further recipients of backups: those of the timer, and all that `config` names."""
    members: tuple[str, ...] = ()
    """The masters that responded and are part of the cluster."""
    silent: tuple[str, ...] = ()
    """The masters that did not respond, or whose secrets cannot be read."""
    format: int = 1
    """The highest format that a release has written to the platform."""
    unread: Mapping[str, FailedReads] = field(default_factory=dict)
    """The files of the record that could not be read, by master; empty if one master has shown all of them."""
    values: Values | None = None
    """The values that the platform runs with. None if the masters have recorded none."""
    has_damaged_values: bool = False
    """Whether masters have the file with these values, and none of them can show an intact one."""
    encrypts: bool = False
    """Whether a master has the key of `security.encrypt_secrets`."""

    def require(self, *files: ReadText) -> None:
        """Raises InfraError if one of these files could not be read, because it would look empty."""
        for master, failed in self.unread.items():
            for file in files:
                if file in failed:
                    raise InfraError(
                        f"{file.path} could not be read",
                        host=master,
                        details=failed[file],
                        remedy=f"Run again. If it fails again, check the file on that host: sudo cksum {file.path}",
                    )


def digest_of(config: str) -> str:
    return hashlib.sha256(config.encode("utf-8", "surrogateescape")).hexdigest()


def record_of(cluster: Cluster, facts: Mapping[str, Facts]) -> Record:
    """`facts`: the answers to PROBES, by host. A master of another platform is ignored."""
    names = [master.name for master in cluster.hosts.masters]
    ours = {n: facts[n] for n in names if n in facts and _is_of(cluster, facts[n])}
    newest = sorted(ours.values(), key=lambda one: max((entry.time for entry in _log(one)), default=""), reverse=True)
    configs = [text for one in newest if (text := one.value(CONFIG))]
    scheduled = next((keys for one in newest if (keys := _keys(one, TIMER_KEYS) or _keys(one, DUMP_KEYS))), ())
    # A timer's list begins with the platform's own key, in all releases.
    own = [key for one in newest for key in (*_keys(one, TIMER_KEYS), *_keys(one, DUMP_KEYS), *_keys(one, RECIPIENT))]
    named = _PUBLIC_KEY.findall(re.sub("#.*", "", configs[0])) if configs else ()
    unread = {name: failed for name, one in ours.items() if (failed := failed_reads(one, PROBES & one.keys()))}
    is_whole = any(one.value(CONFIG) for name, one in ours.items() if name not in unread)
    copies = [values_in(one.value(VALUES) or "") for one in newest if VALUES in one and one.answer(VALUES) != ABSENT]
    values = next(filter(None, copies), None)
    return Record(
        configs[0] if configs else "",
        _history(newest, configs),
        {name: secret for one in reversed(newest) for name, secret in secrets_in(one.value(SECRETS) or "").items()},
        own[0] if own else "",
        tuple(dict.fromkeys((*(key for key in scheduled if key != own[0]), *named))),
        tuple(name for name in ours if Observation(ours).has_control_plane([name])),
        tuple(name for name in names if name not in facts or _is_damaged(facts[name])),
        max((format_in(facts.value(FORMAT_FILE) or "") for facts in newest), default=1),
        {} if is_whole else unread,
        values,
        bool(copies) and values is None,
        any(one.value(ENCRYPTION_KEY) for one in newest),
    )


def secrets_in(text: str) -> dict[str, Secret]:
    """Of a secrets.json; none if it is damaged."""
    with suppress(ValueError, AttributeError, RecursionError):
        return {name: Secret(one) for name, one in json.loads(text).items() if isinstance(one, str) and one}
    return {}


def ask_masters(context: SiteContext, transport: Transport) -> Record:
    """The record, for commands without a plan. A run writes to a majority of the masters, so once a majority has
    answered with a record, a dead master does not cost its timeout."""
    masters, reached = context.cluster.hosts.masters, targets_of(context)
    answers: queue.Queue[tuple[str, Facts | None]] = queue.Queue()

    def ask(name: str) -> None:
        found = None
        try:
            with suppress(InfraError), closing(transport.connect(reached[name])) as session:
                found = ShWire().observe(session, PROBES, None)
                if failed_reads(found, PROBES):
                    found = ShWire().observe(session, PROBES, None)
        finally:
            answers.put((name, found))

    for master in masters:
        threading.Thread(target=ask, args=(master.name,), name=f"record-{master.name}", daemon=True).start()
    facts: dict[str, Facts] = {}
    for _ in masters:
        name, found = answers.get()
        if found is not None:
            facts[name] = found
        complete = [one for one in facts.values() if one.value(SECRETS) and not failed_reads(one, PROBES)]
        if len(complete) >= majority(len(masters)):
            break
    return record_of(context.cluster, facts)


def _is_of(cluster: Cluster, facts: Facts) -> bool:
    manifest = read_manifest(facts)
    return manifest is None or manifest.cluster == cluster.name


def _is_damaged(facts: Facts) -> bool:
    return facts.answer(SECRETS) != ABSENT and not secrets_in(facts.value(SECRETS) or "")


def format_in(text: str) -> int:
    """Reads FORMAT_FILE, which the releases of format 1 have not written."""
    found = re.match(r"[0-9]{1,9}", text)
    return int(found[0]) if found else 1


def _keys(facts: Facts, file: ReadText) -> tuple[str, ...]:
    return tuple(_PUBLIC_KEY.findall(facts.value(file) or ""))


def _log(facts: Facts) -> list[Applied]:
    return [
        Applied(time.strip("-"), digest, "".join(filter(str.isprintable, who)))
        for time, digest, who in _LINE.findall(facts.value(LOG) or "")
    ]


def _history(masters: Iterable[Facts], configs: list[str]) -> tuple[Applied, ...]:
    """The logs of all masters: a new one has only the end. `configs`: their copies, the current one first."""
    if not configs:
        return ()
    entries = (*sorted(entry for one in masters for entry in _log(one)), Applied("", digest_of(configs[0])))
    return tuple(next(same) for _, same in groupby(entries, key=lambda entry: entry.digest))
