"""Writes docs/reference/faults.md, the diagnosis of real faults by `doctor`, from the records of tests/lab.

MLOPS_INFRA_FAULTS=faults.jsonl pytest tests/lab/test_doctor.py
python bench/faults.py faults.jsonl
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from common import machine

from maintenance.check_pages import address_of

_PAGE = Path(__file__).parents[1] / "docs/reference/faults.md"
_HEAD = """\
# Diagnosis of real faults

Written by `python bench/faults.py` from a run of `tests/lab/test_doctor.py`: do not edit. Each fault was caused on a
healthy reference platform in the lab (three masters, three workers, a load balancer). `doctor` was run until its first
finding was the cause. The command that this finding recommends was run unchanged, and `doctor` until it had no finding.
Where no command can repair the fault (a power cut, a blocked connection, a pod whose image does not exist), the test
removed it.

| column | meaning |
|---|---|
| first finding | the check, its host, and its message |
| repaired by | the command that the finding recommends, or the test |
| consequences, others | findings shown as consequences of another one, and all other findings |
"""


def page(lines: Iterable[Mapping[str, Any]], machine_: str) -> str:
    """The text of the page, with the newest record of each fault."""
    last = {tuple(line["faults"]): line for line in lines}
    days = sorted({line["at"][:10] for line in last.values()})
    when = " to ".join(dict.fromkeys((days[0], days[-1])))
    parts = [_HEAD, f"{machine_}; {when}.\n"]
    for title, several in (("One at a time", False), ("Two at once", True)):
        rows = [line for faults, line in last.items() if (len(faults) > 1) is several]
        if rows:
            parts += [f"## {title}\n", f"{_sum(rows)}\n", _table(rows)]
    return "\n".join(parts)


def _sum(rows: list[Mapping[str, Any]]) -> str:
    right = sum(row["correct"] for row in rows)
    repaired = [row for row in rows if row["healthy_after"] is not None]
    by_command = sum(not row["removed"] for row in repaired)
    return (
        f"Faults: {len(rows)}. First finding correct: {right}. Repaired: {len(repaired)}, {by_command} of them by the "
        f"recommended command, and {len(repaired) - by_command} by the test."
    )


def _table(rows: list[Mapping[str, Any]]) -> str:
    lines = [
        "| fault | first finding | correct | repaired by | consequences, others |",
        "|---|---|---|---|---|",
    ]
    for row in rows:
        found = "<br>".join(_finding(*one) for one in row["first"])
        others = row["findings"] - len(row["faults"])
        by = "**nothing**" if row["healthy_after"] is None else "test" if row["removed"] else "command"
        lines.append(
            f"| {'<br>'.join(row['faults'])} | {found or 'none'} | {'yes' if row['correct'] else '**no**'} "
            f"| {by} | {row['folded']}, {others} |"
        )
    return "\n".join(lines) + "\n"


def _finding(check: str, host: str, brief: str) -> str:
    words = (f"{host}: " if host else "") + brief.replace("|", "\\|")
    return f"[{check}](checks/{address_of(check)}) {words}"


if __name__ == "__main__":
    text = Path(sys.argv[1]).read_text().splitlines()
    _PAGE.write_text(page(map(json.loads, text), machine()))
