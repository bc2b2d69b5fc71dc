"""Commands as people type them and READMEs write them: with variables in front, in quotes, or behind `poetry run`."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

from mlops_infra.client.project.assignments import ASSIGNMENT, conceal_values
from mlops_infra.client.project.conda_files import PIXI, pixi_manifest, pixi_tables
from mlops_infra.client.project.files import path_of
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.json_types import Json
from mlops_infra.errors import ConfigError, UsageError

_OF_A_SHELL = re.compile(r"[\s;&|<>$*`]")
_DONE_ALREADY = re.compile(r"\b(poetry|pdm|pipenv) (run |install *&& *)")
_SECRET = re.compile(r"(^|_)(TOKEN|SECRET|PASSWORD|API_?KEY|ACCESS_KEY)$")
_VISIBLE = "CUDA_VISIBLE_DEVICES"
_RUNNERS = ("poetry", "pdm", "pipenv", "pixi", "conda", "mamba", "micromamba")
"""Their `run` starts a command in the project's environment, where a run is already."""


@dataclass(frozen=True)
class Command:
    """What a pod starts. `words` are also those inside a line for a shell."""

    arguments: list[str]
    variables: dict[str, str]
    words: list[str]
    packages: Sequence[str] = ()
    """What the command itself chooses, as values of --with."""


def understood(typed: Sequence[str], tree: Tree, *, has_own_image: bool) -> Command:
    """Raises InfraError."""
    arguments, variables = list(typed), {}
    if len(arguments) == 1 and _is_line(arguments[0], tree):
        line = arguments[0] if has_own_image else _DONE_ALREADY.sub("", arguments[0])
        _refuse_secrets(conceal_values(["sh", "-c", line]).arguments[2])
        return _in_a_shell(line, {}, "sh" if has_own_image else "bash")
    while arguments and (assignment := ASSIGNMENT.fullmatch(arguments[0])):
        variables[assignment[1]] = assignment[2]
        del arguments[0]
    packages = []
    if not has_own_image and len(arguments) > 2 and arguments[0] in _RUNNERS and arguments[1] == "run":
        is_pixi = arguments[0] == "pixi"
        arguments, environment = _split_options(arguments[2:])
        if is_pixi and environment:
            packages.append(PIXI + environment)
        if is_pixi and arguments and (line := _pixi_line(tree, arguments, environment or "default")):
            return replace(_in_a_shell(line, variables, "bash"), packages=packages)
    if not arguments:
        raise UsageError(
            f"There is no command to run in `{shlex.join(typed)[:80]}`", remedy="mlops run -- python train.py"
        )
    return Command(arguments, variables, arguments, packages)


def _refuse_secrets(line: str) -> None:
    """Raises UsageError for a credential that would stay in a line for the shell."""
    names = re.findall(r"(?:^|\s)(\w+)=(?![\"']?\$)", line)
    if name := next(filter(_SECRET.search, names), None):
        remedy = f"Take it out of the command: export {name}=…, and add --secret {name}."
        raise UsageError(f"Others could read the value of {name} in the command", remedy=remedy)


def for_gpus(variables: Mapping[str, str], gpus: int, say: Callable[[str], None]) -> dict[str, str]:
    """Returns the variables of a command without a choice of GPUs that was made for another machine."""
    chosen = re.findall(r"(?:^|,)(\d+)", variables.get(_VISIBLE, ""))
    if gpus and any(int(number) >= gpus for number in chosen):
        say(f"{_VISIBLE} is left out: a run sees only its own GPUs, and counts them from 0")
        return {name: value for name, value in variables.items() if name != _VISIBLE}
    return dict(variables)


def _is_line(word: str, tree: Tree) -> bool:
    return bool(_OF_A_SHELL.search(word)) and path_of(tree, word) not in tree.files


def _in_a_shell(line: str, variables: dict[str, str], shell: str) -> Command:
    lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    try:
        words = list(lexer)
    except ValueError:
        words = line.split()  # The shell knows better, or explains the mistake.
    if words[:1] == ["cd"] and len(words) > 2:
        words = [f"{words[1]}/{word}" if word.endswith((".py", ".sh")) else word for word in words]
    return Command([shell, "-c", line], variables, words)


def _split_options(words: list[str]) -> tuple[list[str], str]:
    """Returns the command behind the options of `conda run` and the like, and the environment that pixi's name."""
    environment = ""
    while words and words[0].startswith("-"):
        count = 2 if words[0] in ("-n", "--name", "-p", "--prefix", "-e", "--environment") else 1
        if found := re.fullmatch(r"(?:-e|--environment)[ =]?(.+)", " ".join(words[:count])):
            environment = found[1]
        words = words[count:]
    return words, environment


def _pixi_line(tree: Tree, words: Sequence[str], environment: str) -> str:
    """Returns the line for a task of pixi with further arguments, and nothing for another command."""
    try:
        if words[0] not in (tasks := _pixi_tasks(tree, environment)):
            return ""
        line = " ".join((_line_of(words[0], tasks, ()), *map(shlex.quote, words[1:])))
    except (AttributeError, TypeError) as error:
        raise ConfigError("A value in pixi's tasks has the wrong type", details=str(error)) from None
    if re.search("PIXI_PROJECT_ROOT|INIT_CWD", line):
        return f'export INIT_CWD="$PWD" PIXI_PROJECT_ROOT="$PWD/{tasks[words[0]]["top"]}" && {line}'
    return line


def _pixi_tasks(tree: Tree, environment: str) -> Json:
    """Returns the tasks by name, each with the folder in which it runs."""
    path = pixi_manifest(tree)
    if path is None:
        return {}
    up = "../" * len(PurePosixPath(tree.folder).relative_to(path.parent).parts)
    tables = pixi_tables(tree, path, environment)
    return {key: _as_table(task) | {"top": up} for table in tables for key, task in table.get("tasks", {}).items()}


def _as_table(task: str | list[str] | Json) -> Json:
    return task if isinstance(task, dict) else {"cmd": task}


def _line_of(name: str, tasks: Json, callers: tuple[str, ...]) -> str:
    """Returns a task, after those that it depends on, as a line for a shell."""
    task = tasks.get(name) if isinstance(name, str) else None
    if task is None or name in callers:
        raise ConfigError(f"pixi's task {name} does not exist, or depends on itself", remedy="Correct `depends-on`.")
    if "args" in task:
        raise ConfigError(f"pixi's task {name} has `args`, which are not read", remedy="Give its command instead.")
    earlier = task.get("depends-on", ())
    steps = [
        f"({_line_of(other, tasks, (*callers, name))})"
        for other in ([earlier] if isinstance(earlier, str) else earlier)
    ]
    if folder := task["top"] + task.get("cwd", ""):
        steps.append(f"cd {shlex.quote(folder)}")
    # pixi expands variables in these values.
    steps += ('export {}="{}"'.format(key, value.replace('"', '\\"')) for key, value in task.get("env", {}).items())
    command = task.get("cmd", "true")
    return " && ".join([*steps, command if isinstance(command, str) else " ".join(command)])
