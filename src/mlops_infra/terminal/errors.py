"""Error messages: what happened, on which host, the likely cause, and a command that fixes it."""

from __future__ import annotations

import os
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import Any, TextIO

from mlops_infra.errors import InfraError
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.terminal.console import Style, joined, lines_of, style_for, write, write_json
from mlops_infra.terminal.redact import redact

__all__ = ["compose", "error_shape", "show", "unexpected"]


def show(error: InfraError, *, as_json: bool = False, out: TextIO | None = None, err: TextIO | None = None) -> None:
    """Writes an error as text to stderr; with `as_json` also as an object to stdout."""
    err = err or sys.stderr
    write(err, f"{compose(error, style_for(err))}\n")
    if as_json:
        write_json(out or sys.stdout, error_shape(error))


def error_shape(error: InfraError) -> dict[str, Any]:
    """The error as an object (docs/reference/json.md)."""
    fields = {
        "brief": error.brief,
        "host": error.host,
        "details": error.details,
        "cause": error.cause,
        "remedy": error.remedy,
        "exit_code": int(error.exit_code),
    }
    problems = [problem.as_object() for problem in error.problems] if isinstance(error, ConfigProblems) else []
    return {"error": {**fields, **({"problems": problems} if problems else {})}}


def compose(error: InfraError, style: Style) -> str:
    """The whole message, without empty parts."""
    where = f"{error.host}: " if error.host else ""
    lines = [f"{style.bad(error.heading + ':')} {style.strong(where + error.brief)}"]
    lines += [f"  {line}" for problem in problems_of(error) for line in lines_of(problem)]
    lines += [f"  {line}" for line in lines_of(error.details.strip())]
    if error.cause:
        lines.append(f"{style.dim('why:')} {error.cause}")
    if error.remedy:
        lines.append(f"{style.dim('try:')} {error.remedy}")
    return joined(lines)


def problems_of(error: InfraError) -> list[str]:
    """The problems of a configuration error as text, unless `details` has them already."""
    problems = getattr(error, "problems", ())
    texts = [str(problem) for problem in problems]
    return [] if error.details and all(text in error.details for text in texts) else texts


def unexpected(error: BaseException) -> InfraError:
    """An error in mlops-infra itself: the traceback goes to a file (mode 0600), and the message names the file."""
    text = "".join(traceback.format_exception(error))
    path = _write_trace(redact(text))
    return InfraError(
        f"mlops-infra itself failed: {type(error).__name__}: {error}",
        cause="This is a bug in mlops-infra, not a problem of cluster.yaml or of the hosts.",
        remedy=f"The traceback is in {path}; please report it. It is safe to run the same command again.",
    )


def _write_trace(text: str) -> str:
    base = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "mlops-infra"
    name = time.strftime("crash-%Y%m%dT%H%M%SZ-", time.gmtime())
    try:
        base.mkdir(mode=0o700, parents=True, exist_ok=True)
        handle, path = tempfile.mkstemp(prefix=name, suffix=".log", dir=base)
    except OSError:
        handle, path = tempfile.mkstemp(prefix=name, suffix=".log")
    os.close(handle)
    Path(path).write_text(text, "utf-8", "backslashreplace")
    return path
