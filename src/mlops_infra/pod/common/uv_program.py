"""Runs uv, also with the packages of an earlier day, and explains its failures."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from mlops_infra.pod.common.known_failures import OF_AN_INSTALLATION, known_failure
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.downloads import end_of

NO_TORCH = "torch<0"
"""A constraint that fails each isolated build that asks for torch."""
_TOO_NEW = re.compile(r"`([\w.-]+)` was filtered by `exclude-newer`")
_FAILED_BUILD = re.compile(r"Failed to (download and )?build|build backend returned an error")
_WANTS_TORCH = re.compile(rf"(?i)No module named .torch\b|{NO_TORCH}|(install|find|requires) (py)?torch(?![\w-])")
_OF_COMPILER = re.compile(r"[\d)]: (fatal )?error: |nvcc fatal|ld: cannot find")
_WITH_EDITABLES = "2023-01-01"
"""A day on which setuptools could install a project in place (PEP 660)."""


class UvError(RunError):
    """uv has failed. `said` is all of its message, in one line."""

    def __init__(self, message: str) -> None:
        self.said = " ".join(message.split())
        # A long traceback follows what the compiler has said.
        of_compiler = [line.strip()[-300:] for line in message.splitlines() if _OF_COMPILER.search(line)]
        shown = "\n".join([message.strip()[-3000:], *of_compiler[:1]])
        super().__init__(f"The dependencies cannot be installed.\n{shown}", self._remedy())

    @property
    def is_of_build(self) -> bool:
        # uv has the same words for a failed clone.
        return bool(_FAILED_BUILD.search(self.said)) and not known_failure(self.said, OF_AN_INSTALLATION)

    @property
    def lacks_torch(self) -> bool:
        """Whether a build has failed because it has no torch."""
        return NO_TORCH in self.said or (self.is_of_build and bool(_WANTS_TORCH.search(self.said)))

    def _remedy(self) -> str:
        if known := known_failure(self.said, OF_AN_INSTALLATION):
            return f"{known.problem} {known.remedy}"
        if self.lacks_torch:
            return "Its build needs torch among the project's packages: add --with torch."
        remedy = "Correct the requirements of the project or model, or use an image that has them: --image."
        if re.search("Python (ABI|implementation) tag|Failed to build", self.said):
            return f"If the package has wheels for another Python, choose that with --python. {remedy}"
        if re.search("not found in the package registry|no version of|Failed to fetch", self.said):
            return f"{remedy} If they are right, ask your administrator whether the package index has them."
        return remedy


@dataclass(frozen=True)
class Uv:
    """The program, with further variables. With the day `as_of`, it takes later uploads only where it has to."""

    program: str | Path = "uv"
    as_of: str = ""
    variables: Mapping[str, str] = field(default_factory=dict)
    say: Callable[[str], None] = field(default=lambda _: None)
    _exceptions: dict[str, str] = field(default_factory=dict)
    """The packages for which `as_of` does not hold, with uv's value for each."""

    def __call__(self, *words: str | Path, folder: Path, text: str = "") -> str:
        """Returns its output. Raises UvError, or RunError if the index has no upload times."""
        if not self.as_of:
            return self._run(*words, folder=folder, text=text)
        while True:
            options = [f"--exclude-newer-package={name}={value}" for name, value in self._exceptions.items()]
            try:
                return self._run(*words, f"--exclude-newer={end_of(self.as_of)}", *options, folder=folder, text=text)
            except UvError as error:
                if not self._add_exception(error):
                    raise

    def _add_exception(self, error: UvError) -> bool:
        """Lifts the day for one package that it has kept out. Returns whether there is one."""
        if "build_editable" in error.said and self.as_of < _WITH_EDITABLES and "setuptools" not in self._exceptions:
            self._exceptions["setuptools"] = _WITH_EDITABLES
            return True
        names = [name for name in _TOO_NEW.findall(error.said) if self._exceptions.get(name) != "false"]
        if not names:
            return False
        if not self._exceptions:
            self._check_upload_times()
        self._exceptions[names[0]] = "false"
        self.say(f"trying later versions of {names[0]}: its index shows none that fits by {self.as_of}")
        return True

    def _check_upload_times(self) -> None:
        """Raises RunError if the main index has none, so that every package would become an exception."""
        try:
            self._run("pip", "compile", "--no-deps", "--exclude-newer=2999-01-01", "-", folder=Path("/"), text="pip")
        except UvError as error:
            if _TOO_NEW.search(error.said):
                raise RunError(
                    "The package index does not tell when its files were uploaded, which --as-of needs.",
                    "Where PyPI can be reached, run `uv pip compile requirements.txt --python-platform linux "
                    f"--exclude-newer {self.as_of} -o pins.txt`. Then use --with pins.txt instead of --as-of.",
                ) from None

    def _run(self, *words: str | Path, folder: Path, text: str) -> str:
        done = subprocess.run(
            [self.program, "--quiet", "--color=never", *words],
            cwd=folder,
            env={**os.environ, **self.variables},
            input=text,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
        )
        if done.returncode:
            raise UvError(done.stderr)
        return done.stdout
