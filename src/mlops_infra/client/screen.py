"""What `mlops` prints and asks. With `--json` only the final object goes to standard output."""

from __future__ import annotations

import codecs
import sys
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.ui.console import is_terminal, style_for, table, write, write_json, write_output

if TYPE_CHECKING:
    from mlops_infra.client.gpus import Hours
    from mlops_infra.client.runs import Run
    from mlops_infra.client.serve import Endpoint


class Screen:
    def __init__(self, *, as_json: bool) -> None:
        self.as_json, self.has_ranks = as_json, False
        self._decoders = defaultdict[str, Any](lambda: codecs.getincrementaldecoder("utf-8")("replace"))
        self._open_line = ""
        """The log whose last line has not ended."""

    @property
    def can_ask(self) -> bool:
        return is_terminal(sys.stdin) and is_terminal(sys.stderr)

    def say(self, text: str) -> None:
        write(sys.stderr, "\n" * bool(self._open_line) + style_for(sys.stderr).dim(f"mlops: {text}") + "\n")
        self._open_line = ""

    def warn(self, error: InfraError | None) -> int:
        """Shows an error that comes after the answer, if there is one. Returns the exit code."""
        if error is None:
            return ExitCode.DONE
        from mlops_infra.ui.errors import show

        show(error, err=sys.stderr)
        return error.exit_code

    def agrees(self, question: str) -> bool:
        write(sys.stderr, f"\n{question} [y/N] ")
        return sys.stdin.readline().strip().lower() in ("y", "yes")

    def log(self, name: str, data: bytes) -> None:
        """Shows the next bytes of a pod's log, whose name ends with its rank and a random word."""
        text = self._decoders[name].decode(data)
        if self.has_ranks:
            prefix = f"[{name.split('-')[-2]}] "
            start = "" if self._open_line == name else "\n" * bool(self._open_line) + prefix
            text = start + prefix.join(text.splitlines(keepends=True))
        self._open_line = "" if text.endswith("\n") else name
        write_output(sys.stderr if self.as_json else sys.stdout, text)

    def answer(self, shape: object, text: str = "") -> None:
        """Nothing is masked: the user has asked for these logins."""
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

    def listing(self, runs: Sequence[Run], endpoints: Sequence[Endpoint], gpus: dict[str, Any] | None = None) -> None:
        style = style_for(sys.stdout)
        rows = [("ID", "PERSON", "STATE", "AGE", "GPUS", "COMMAND", "WHY")]
        for run in runs:
            state = f"{run.state} ({run.exit_code})" if run.exit_code else run.state
            command = f"serve {run.command}" if run.kind == "release" else run.command
            why = run.reason.partition("\n")[0]
            rows.append((run.id, run.person, state, _age(run.submitted), str(run.gpus or ""), _short(command), why))
        served = [("ENDPOINT", "READY", "URL", "VERSION", "SERVES")]
        served += [
            (one.name, f"{one.ready}/{one.replicas}", one.url, one.version, _short(one.serves)) for one in endpoints
        ]
        parts: list[Sequence[Sequence[str]]] = [rows, served, *_gpu_tables(gpus or {})]
        tables = ["\n".join(table(one, style)) for one in parts if one[1:]]
        shape = {"runs": [asdict(one) for one in runs], "endpoints": [asdict(one) for one in endpoints], **(gpus or {})}
        self.answer(shape, "\n\n".join(tables) or "Nothing runs. `mlops ps --all` has the runs of the last day too.")

    def usage(self, since: str, hours: Sequence[Hours]) -> None:
        rows = [("TEAM", "PERSON", "HELD", "USED", "LOAD")]
        for one in hours:
            used = (f"{one.used:.2f}", f"{one.used / one.measured:.0%}") if one.measured else ("not measured", "")
            rows.append((one.team, one.person or "(all)", f"{one.held:.2f}", *used))
        text = "\n".join((f"GPU hours since {since}:", *table(rows, style_for(sys.stdout))))
        shape = {
            "since": since,
            "teams": [
                {key: value for key, value in asdict(one).items() if key != "person"} for one in hours if not one.person
            ],
            "people": [asdict(one) for one in hours if one.person],
        }
        self.answer(shape, text if hours else f"No GPU hours were counted since {since}.")


def _gpu_tables(gpus: dict[str, Any]) -> tuple[list[tuple[str, ...]], ...]:
    queue, states = gpus.get("queue", ()), ("served", "guaranteed", "borrowed")
    teams: list[tuple[str, ...]] = [("TEAM", "GUARANTEED GPUS", "IN USE")]
    for team, guaranteed in gpus.get("guarantees", {}).items():
        in_use = sum(one["gpus"] for one in queue if one["team"] == team and one["state"] in states)
        teams.append((team, str(guaranteed), str(in_use)))
    rows: list[tuple[str, ...]] = [("TEAM", "PERSON", "GPUS", "STATE", "ID")]
    for one in queue:
        state = f"waiting, place {one['place']}" if one["place"] else one["state"] if teams[1:] else "running"
        rows.append((one["team"], one["person"], str(one["gpus"]), state, one["id"] or ""))
    return teams, rows


def _short(text: str) -> str:
    return text if len(text) <= 40 else f"{text[:39]}…"


def _age(stamp: str) -> str:
    seconds = max(int((datetime.now(UTC) - datetime.fromisoformat(stamp)).total_seconds()), 0)
    size, unit = next(pair for pair in ((86400, "d"), (3600, "h"), (60, "m"), (1, "s")) if seconds >= 2 * pair[0] - 2)
    return f"{seconds // size}{unit}"
