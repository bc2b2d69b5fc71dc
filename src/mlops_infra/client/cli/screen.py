"""What `mlops` prints and asks. With `--json` only the final object goes to standard output."""

from __future__ import annotations

import math
import os
import shutil
import sys
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from mlops_infra.client.base.log_decoder import LogDecoder
from mlops_infra.common.durations import age_text
from mlops_infra.errors import Declined, ExitCode, InfraError, UsageError
from mlops_infra.terminal.console import is_terminal, style_for, table, width, write, write_json, write_output

if TYPE_CHECKING:
    from mlops_infra.client.base.folders import Folder
    from mlops_infra.client.runs.runs import Run
    from mlops_infra.client.runs.schedules import Schedule
    from mlops_infra.client.serving.endpoint_keys import Caller
    from mlops_infra.client.serving.endpoints import Endpoint

_ROOM_FOR_A_COMMAND = 18


class Screen:
    """The terminal of one command. With `has_ranks` each line of a log begins with the rank of its pod."""

    def __init__(self, *, as_json: bool) -> None:
        self.as_json, self.has_ranks = as_json, False
        self._decoder = LogDecoder()
        self._open_line = ""
        """The log whose last line has not ended."""
        self._log_end = ""

    @property
    def can_ask(self) -> bool:
        return is_terminal(sys.stdin) and is_terminal(sys.stderr)

    def say(self, text: str) -> None:
        line = style_for(sys.stderr).dim(f"mlops: {text}")
        write(sys.stderr, f"\n{line}\n" if self._open_line else f"{line}\n")
        self._open_line = ""

    def warn(self, error: InfraError | None) -> int:
        """Shows an error that comes after the answer, if there is one. Returns the exit code."""
        if error is None:
            return ExitCode.DONE
        from mlops_infra.terminal.errors import show

        show(error, err=sys.stderr)
        return error.exit_code

    def agrees(self, question: str) -> bool:
        write(sys.stderr, f"\n{question} [y/N] ")
        return sys.stdin.readline().strip().lower() in ("y", "yes")

    def confirm(self, question: str, refusal: UsageError) -> None:
        """Raises Declined unless the user agrees, and `refusal` if nobody can be asked."""
        if not self.can_ask:
            raise refusal
        if not self.agrees(question):
            raise Declined

    def log(self, name: str, data: bytes) -> None:
        """Shows the next bytes of a pod's log, whose name ends with its rank and a random word."""
        text = self._decoder.text_of(name, data)
        if self.has_ranks:
            prefix = f"[{name.split('-')[-2]}] "
            text = prefix.join(text.splitlines(keepends=True))
            if not self._open_line:
                text = prefix + text
            elif self._open_line != name:
                text = f"\n{prefix}{text}"
        self._open_line = "" if text.endswith("\n") else name
        self._log_end = (self._log_end + text)[-4000:]
        write_output(sys.stderr if self.as_json else sys.stdout, text)

    def has_just_shown(self, text: str) -> bool:
        """Whether the reader of standard error has seen this at the end of a log."""
        if text not in self._log_end:
            return False
        try:
            return self.as_json or os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
        except OSError:
            return False

    def answer(self, shape: object, text: str = "") -> None:
        """Prints a command's result. Nothing is masked: the user has asked for these logins."""
        if self._open_line and is_terminal(sys.stderr):
            write(sys.stderr, "\n")
            self._open_line = ""
        if self.as_json:
            write_json(sys.stdout, shape, str)
        elif text:
            write(sys.stdout, f"{text}\n", str)

    def objects(self, *objects: dict[str, Any]) -> None:
        from mlops_infra.render.yaml import to_yaml

        self.answer({"objects": objects}, "---\n".join(map(to_yaml, objects)).rstrip())

    def schedule_table(self, schedules: Sequence[Schedule]) -> str:
        return table_text(_schedule_rows(schedules))

    def listing(
        self,
        runs: Sequence[Run],
        endpoints: Sequence[Endpoint],
        gpus: dict[str, Any] | None = None,
        schedules: Sequence[Schedule] = (),
        folders: Sequence[Folder] | None = None,
        *,
        unready: Mapping[str, str] | None = None,
    ) -> None:
        heading = ("ID", "PERSON", "STATE", "AGE", "NODE", "GPUS", "LOAD", "GPU MEM", "COMMAND", "WHY")
        rows = [heading, *map(_run_row, runs)]
        served = [("ENDPOINT", "READY", "URL", "VERSION", "SERVES", "WHY")]
        for endpoint in endpoints:
            ready = endpoint.readiness
            why = "; ".join(filter(None, [(unready or {}).get(endpoint.name, ""), *endpoint.notices]))
            served.append((endpoint.name, ready, endpoint.url, endpoint.version, _short(endpoint.serves), why))
        parts: list[Sequence[Sequence[str]]] = [rows, _schedule_rows(schedules), served, _traffic_rows(endpoints)]
        parts += _gpu_tables(gpus or {})
        parts.append(_busy_outside_rows((gpus or {}).get("cards", ())))
        parts.append(_folder_rows(folders or ()))
        tables = ["\n".join(_fitted_table(part)) for part in parts if len(part) > 1]
        shape = {"runs": list(map(asdict, runs)), "endpoints": list(map(asdict, endpoints)), **(gpus or {})}
        shape["schedules"] = list(map(asdict, schedules))
        if folders is not None:
            shape["folders"] = list(map(asdict, folders))
        self.answer(
            shape, "\n\n".join(tables) or "Nothing is running. `mlops ps --all` also lists finished and failed runs."
        )
        outdated = [schedule.name for schedule in schedules if schedule.is_outdated]
        outdated += (endpoint.name for endpoint in endpoints if endpoint.is_outdated)
        if outdated:
            self.say(f"some run the programs of an older release. To renew them: mlops renew {' '.join(outdated)}")

    def callers(self, callers: Sequence[Caller]) -> None:
        rows = [
            ("CALLER", "KEYS"),
            *((caller.name, "new and old" if caller.has_old_key else "one") for caller in callers),
        ]
        self.answer({"callers": list(map(asdict, callers))}, table_text(rows))


def table_text(rows: Sequence[Sequence[str]]) -> str:
    return "\n".join(table(rows, style_for(sys.stdout)))


def _fitted_table(rows: Sequence[Sequence[str]]) -> list[str]:
    """In a terminal that is too narrow, each reason goes below its row, and the commands are shortened or go too."""
    style = style_for(sys.stdout)
    lines = table(rows, style)
    room = shutil.get_terminal_size().columns
    if rows[0][-1] not in ("WHY", "FAULTS") or not is_terminal(sys.stdout) or max(map(width, lines)) <= room:
        return lines
    heading, *lines = table([row[:-1] for row in rows], style)
    below = [row[-1:] for row in rows[1:]]
    has_commands = rows[0][-2] == "COMMAND"
    if has_commands and max(map(width, lines)) > room:
        others = table([row[:-2] for row in rows], style)
        if room - max(map(width, others)) < _ROOM_FOR_A_COMMAND:
            heading, *lines = others
            below = [row[-2:] for row in rows[1:]]
    wrapper = textwrap.TextWrapper(
        room, initial_indent="  ", subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )
    fitted = [heading]
    for line, texts in zip(lines, below, strict=True):
        fitted.append(_short(line, room) if has_commands else line)
        for text in texts:
            fitted += wrapper.wrap(text)
    return fitted


def _run_row(run: Run) -> tuple[str, ...]:
    state = _state_text(run.state, run.exit_code)
    node, *more_nodes = run.node.split(",")
    if more_nodes:
        node += f" +{len(more_nodes)}"
    gpus = (str(run.gpus or ""), _load_text(run.gpu_load), _memory_text(run.gpu_memory, run.gpu_memory_total))
    why = run.reason.partition("\n")[0]
    return run.id, run.person, state, _age(run.submitted), node, *gpus, _what_it_does(run), why


def _state_text(state: str, exit_code: int | None) -> str:
    return f"{state} ({exit_code})" if exit_code and state != "stopped" else state


def _traffic_rows(endpoints: Sequence[Endpoint]) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [("LAST HOUR", "VERSION", "REQUESTS", "4XX", "5XX", "P50", "P95")]
    for endpoint in endpoints:
        for traffic in endpoint.traffic or ():
            counts = map(str, (traffic.requests, traffic.refused, traffic.failed))
            durations = ("" if value is None else f"{value} ms" for value in (traffic.p50_ms, traffic.p95_ms))
            rows.append((endpoint.name, traffic.version, *counts, *durations))
    return rows


def _busy_outside_rows(cards: Sequence[Mapping[str, Any]]) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [("NODE", "GPU", "LOAD", "GPU MEM", "WHY")]
    for card in cards:
        if card["is_busy_outside"]:
            figures = (_load_text(card["load"]), _memory_text(card["memory_used"], card["memory_total"]))
            rows.append((card["node"], str(card["index"]), *figures, "it is busy outside any pod"))
    return rows


def _load_text(load: float | None) -> str:
    return "" if load is None else f"{load:.0%}"


def _memory_text(used: int | None, total: int | None) -> str:
    """Returns GiB as `--memory` takes them, such as `7/80G`. Any use counts as at least one."""
    if used is None or not total:
        return ""
    whole = round(total / 2**30)
    return f"{min(math.ceil(used / 2**30), whole)}/{whole}G"


def _what_it_does(run: Run) -> str:
    """Returns a run's entry in the column COMMAND, such as `serve shop from a1b2c3d4: uvicorn app:app`."""
    if run.kind == "schedule":
        return run.work
    verb = {"release": "serve", "sweep": "sweep"}.get(run.kind, "")
    origin = f"from {run.resumes}" if run.resumes else ""
    title = " ".join(part for part in (verb, run.endpoint or run.name, origin) if part)
    return f"{title}: {_short(run.command)}" if title else _short(run.command)


def _schedule_rows(schedules: Sequence[Schedule]) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [("SCHEDULE", "PERSON", "EVERY", "NEXT", "LAST", "COMMAND", "WHY")]
    for schedule in schedules:
        upcoming = "paused" if schedule.is_paused else schedule.next[:16].replace("T", " ")
        if present := schedule.present:
            upcoming += f", {present.id} is {present.state}"
        result = "none yet"
        if last := schedule.last:
            state = _state_text(last.state, last.exit_code)
            result = f"{last.id} {state}, began {_age(last.began)} ago. {last.reason}".removesuffix(". ")
        every = f"{schedule.every} {schedule.time_zone}"
        why = present.reason if present else ""
        rows.append((schedule.name, schedule.person, every, upcoming, result, _short(schedule.command), why))
    return rows


def _folder_rows(folders: Sequence[Folder]) -> list[tuple[str, ...]]:
    rows = ((folder.name, ", ".join(folder.nodes) or "none", folder.fault_text) for folder in folders)
    return [("FOLDER", "NODES", "FAULTS"), *rows]


def _gpu_tables(gpus: dict[str, Any]) -> tuple[list[tuple[str, ...]], ...]:
    teams: list[tuple[str, ...]] = [("TEAM", "GUARANTEED GPUS", "IN USE")]
    teams += ((row["team"], str(row["guaranteed"]), str(row["in_use"])) for row in gpus.get("teams", ()))
    rows: list[tuple[str, ...]] = [("TEAM", "PERSON", "GPUS", "STATE", "ID")]
    for entry in gpus.get("queue", ()):
        if entry["place"]:
            state = f"waiting, place {entry['place']}"
        elif gpus.get("guarantees"):
            state = entry["state"]
        else:
            state = "running"
        rows.append((entry["team"], entry["person"], str(entry["gpus"]), state, entry["id"] or ""))
    types: list[tuple[str, ...]] = [("GPU", "MEMORY", "FREE")]
    for kind in gpus.get("gpus", ()):
        name = kind["name"] or "unknown type"
        memory = f"{kind['memory'] / 1024:.0f} GiB" if kind["memory"] else "unknown"
        free = "unknown" if kind["free"] is None else kind["free"]
        types.append((f"{name}, shared" if kind["shared"] else name, memory, f"{free} of {kind['total']}"))
    return types, teams, rows


def _short(text: str, most: int = 40) -> str:
    return text if len(text) <= most else f"{text[: most - 1]}…"


def _age(stamp: str) -> str:
    return age_text((datetime.now(UTC) - datetime.fromisoformat(stamp)).total_seconds(), compact=True)
