"""Parses the answer to a batch strictly: an incomplete answer never counts as a success."""

# ruff: noqa: N818  -- named for what happened

from __future__ import annotations

import base64
import binascii
import re
from dataclasses import dataclass, field
from typing import Literal, NoReturn

from mlops_infra.core import Facts
from mlops_infra.engine.protocol.batch import Batch, BatchResult, Frame, Work, batch_works
from mlops_infra.engine.protocol.parse import parse_answers
from mlops_infra.engine.protocol.redact import redact
from mlops_infra.errors import InfraError
from mlops_infra.transport.errors import MissingTool, NoSpace, TruncatedAnswer
from mlops_infra.transport.session import Reply

__all__ = ["BatchBusy", "TruncatedBatch", "parse_batch", "progress"]

_OUTPUT_LIMIT = 65_536
_CONTROL = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|[\x00-\x08\x0b-\x1f\x7f]")


class BatchBusy(InfraError):
    """Another batch is running on the host."""


class TruncatedBatch(TruncatedAnswer):
    """The answer to a batch is incomplete. What happened after its last frame is unknown.

    An operation that was started may still be running; RESULT_COMMAND returns its result.
    """


@dataclass(slots=True)
class _Reading:
    """The part of the answer that was read so far."""

    batch: Batch
    works: tuple[Work, ...]
    frames: dict[int, Frame] = field(default_factory=dict)
    started: int | None = None
    lines: list[str] = field(default_factory=list)
    operation: str = ""
    operation_rc: int | None = None
    verify: bytes | None = None

    def truncated(self, why: str, stderr: str) -> NoReturn:
        raise TruncatedBatch(
            f"the answer to a batch is incomplete: {why}",
            details=redact(stderr.strip()[-2000:]),
            cause="The connection or the remote shell ended before the batch did.",
            remedy="Run the same command again: finished work is recognised, and the rest is done.",
        )


def parse_batch(reply: Reply, batch: Batch) -> BatchResult:
    """Raises BatchBusy, MissingTool, NoSpace, TruncatedBatch, and TruncatedAnswer if the verification is incomplete."""
    reading = _Reading(batch, batch_works(batch))
    lines = reply.stdout.split(b"\n")
    head = lines[0].decode("utf-8", "replace").split(" ", 2)
    if head[0] in {"BUSY", "MISSING"}:
        _refused(head, batch, reading, reply)
    if head != ["BATCH", batch.nonce, batch.id]:
        if "No space left on device" in reply.stderr:
            raise NoSpace(
                "no space left on the host's /run",
                details=redact(reply.stderr.strip()[-2000:]),
                cause="/run is a tmpfs, and it is full.",
                remedy="Check `df -h /run` on the host; volatile logs of journald are a common reason.",
            )
        reading.truncated("it has no first line", reply.stderr)
    if lines[-1] != b"":
        reading.truncated("its last line is cut off", reply.stderr)
    count = _read_lines([line for line in lines[1:-2] if not line.startswith(b"W ")], reading, reply)
    if lines[-2].decode("utf-8", "replace").split(" ") != ["BATCH-END", batch.nonce, str(count)]:
        reading.truncated("its last line is missing or has another line count", reply.stderr)
    return _judged(reading, reply)


def _refused(head: list[str], batch: Batch, reading: _Reading, reply: Reply) -> NoReturn:
    if head[0] == "MISSING":
        tool = head[1] if len(head) > 1 else "a tool"
        raise MissingTool(
            f"{tool} is missing on the host",
            cause="Debian and Ubuntu are supported, where it is an essential package; a minimal image may lack it.",
            remedy="apt-get install --reinstall tar coreutils util-linux",
        )
    if head[1:2] != [batch.nonce]:
        reading.truncated("it belongs to another batch", reply.stderr)
    holder = redact(head[2].strip()) if len(head) > 2 else ""
    raise BatchBusy(
        "another batch is running on the host" + (f": {holder}" if holder else ""),
        cause="An operation of an earlier run is still running, or another user has started a run.",
        remedy="Wait for its end and run again. On the host: systemctl list-units 'mlops-infra-*'",
    )


def _read_lines(lines: list[bytes], reading: _Reading, reply: Reply) -> int:
    """Read all lines between the first and the last. Returns the number that the last line must state."""
    count, position = 0, 0
    while position < len(lines):
        if lines[position] == b"V start" and reading.verify is None:
            # The answers to the probes have their own first and last line; the line after them belongs to the batch.
            if lines[-1] != b"V end":
                reading.truncated("the verification is incomplete", reply.stderr)
            reading.verify = b"\n".join(lines[position + 1 : -1]) + b"\n"
            return count + 2
        if not _read_line(lines[position].decode("utf-8", "replace"), reading):
            reading.truncated(f"line {position + 2} is unknown", reply.stderr)
        position, count = position + 1, count + 1
    return count


def _read_line(line: str, reading: _Reading) -> bool:
    word, _, rest = line.partition(" ")
    if word in {"A", "H"}:
        return _read_frame(word, rest.split(" "), reading)
    if word == "L":
        reading.lines.append(rest)
        return True
    if word == "O" and not reading.operation:
        words = rest.split(" ")
        reading.operation = words[0]
        if words[0] == "done" and len(words) == 2 and words[1].isdigit():
            reading.operation_rc = int(words[1])
            return True
        return words in (["lost"], ["late"])
    return False


def _read_frame(word: str, words: list[str], reading: _Reading) -> bool:
    """Frames come in order, each once, and each has a start before its result."""
    if len(words) < 2 or not words[0].isdigit():
        return False
    number, what = int(words[0]), words[1]
    if number != len(reading.frames) or number >= len(reading.works):
        return False
    work = reading.works[number]
    # A result that is queried later reports handlers as `A`, like everything that ran before the operation.
    if word == "H" and work.kind != "handler":
        return False
    if what == "start" and reading.started is None:
        reading.started = number
        return True
    if what in {"ok", "fail"} and len(words) >= 3 and words[2].isdigit():
        output = _decoded(words[3]) if len(words) > 3 else ""
        if output is None:
            return False
        outcome: Literal["ok", "fail"] = "ok" if what == "ok" else "fail"
        reading.frames[number] = Frame(work.kind, work.resource, work.title, outcome, int(words[2]), output)
        reading.started = None
        return (outcome == "ok") == (int(words[2]) == 0)
    if what == "skip" and reading.started is None:
        reading.frames[number] = Frame(work.kind, work.resource, work.title, "skipped")
        return True
    return False


def _decoded(text: str) -> str | None:
    try:
        return _clean(base64.b64decode(text, validate=True).decode("utf-8", "replace"))
    except binascii.Error, ValueError:
        return None


def _clean(text: str) -> str:
    return redact(_CONTROL.sub("", text.replace("\r\n", "\n").replace("\r", "\n")))


def _judged(reading: _Reading, reply: Reply) -> BatchResult:
    batch = reading.batch
    if len(reading.frames) != len(reading.works):
        reading.truncated("frames are missing", reply.stderr)
    frames = tuple(reading.frames[n] for n in range(len(reading.works)))
    failed = any(f.outcome == "fail" for f in frames)
    if batch.script and not failed and not reading.operation:
        reading.truncated("the result of the operation is missing", reply.stderr)
    output = _clean("\n".join(reading.lines))[-_OUTPUT_LIMIT:]
    in_doubt = reading.operation in {"lost", "late"}
    if reading.operation_rc is not None:
        outcome: Literal["ok", "fail"] = "ok" if reading.operation_rc == 0 else "fail"
        title = batch.title or "operation"
        frames += (Frame("operation", batch.id, title, outcome, reading.operation_rc, output[-8192:]),)
        failed = failed or outcome == "fail"
    facts = Facts()
    if batch.verify and not failed and not in_doubt:
        if reading.verify is None:
            reading.truncated("the verification is missing", reply.stderr)
        facts = parse_answers(reading.verify, batch.verify, batch.nonce)
    return BatchResult(frames, facts, output, reading.operation_rc, in_doubt)


def progress(line: str, batch: Batch) -> str | None:
    """The text to print for a line of stdout while the batch runs; None for lines that users do not need."""
    word, _, rest = line.partition(" ")
    if word in {"L", "W"}:
        # kubeadm's client of etcd logs each retry as JSON. output.log has these lines.
        return None if rest.startswith('{"level":') else _clean(rest).rstrip()
    words = rest.split(" ")
    if word in {"A", "H"} and len(words) == 2 and words[1] == "start" and words[0].isdigit():
        works = batch_works(batch)
        return works[int(words[0])].title if int(words[0]) < len(works) else None
    return None
