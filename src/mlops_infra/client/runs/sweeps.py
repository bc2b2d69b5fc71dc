"""The values of a sweep: from the texts of `--each` to those of each run."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from itertools import product

from mlops_infra.client.base.run_options import Options, check_type
from mlops_infra.errors import UsageError
from mlops_infra.pod.contract.recipe import Sweep
from mlops_infra.pod.jobs.trials import names_in

MOST_RUNS, USUAL_AT_MOST = 1000, 4
_NAME = re.compile(r"[A-Za-z_]\w{0,49}", re.ASCII)
_VALUE = re.compile(r"[\w.+:/=@%-]{1,100}", re.ASCII)
"""Nothing in it needs quotes, in whatever language a command is written."""
_LONGEST_VALUES = 150_000
"""The characters of all runs' values. They go into an annotation, and Kubernetes allows 256 KiB of those."""


def parse_each(texts: Sequence[str]) -> dict[str, list[str]]:
    """Returns the values by name. `1..5` stands for the whole numbers from 1 to 5. Raises UsageError."""
    found: dict[str, list[str]] = {}
    for text in texts:
        name, equals, listed = text.partition("=")
        remedy = "Write it as in: --each lr=0.1,0.01 --each seed=1..5"
        if not equals:
            raise UsageError(f"--each {text} has no values", remedy=remedy)
        if name in found:
            raise UsageError(f"--each has {name} twice", remedy=remedy)
        found[name] = [value for part in listed.split(",") for value in _expanded(part.strip())]
    return found


def _expanded(text: str) -> list[str]:
    if ".." not in text or not re.fullmatch(r"[-\d.e]*", text):
        return [text]
    ends = re.fullmatch(r"(-?[0-9]{1,12})\.\.(-?[0-9]{1,12})", text)
    if not ends or not 0 <= int(ends[2]) - int(ends[1]) < MOST_RUNS:
        remedy = f"Write it as 1..5, with up to {MOST_RUNS} whole numbers, or list the values: 0.1,0.2,0.3"
        raise UsageError(f"{text} in --each is not a valid range", remedy=remedy)
    width = len(ends[1]) if ends[1].startswith("0") else 0
    return [f"{number:0{width}}" for number in range(int(ends[1]), int(ends[2]) + 1)]


def check_at_most(at_most: int) -> None:
    if type(at_most) is not int or at_most < 1:
        raise UsageError("--at-most takes a whole number of at least 1")


def sweep_of(each: Mapping[str, Sequence[object]], at_most: int, command: Sequence[str], options: Options) -> Sweep:
    """Returns a run for each combination of the values. Raises UsageError."""
    check_type("each", each, Mapping, "a dictionary of lists")
    check_at_most(at_most)
    used = names_in("\n".join((*command, *options.env.values(), *options.data)))
    texts = {name: _texts_of(name, values) for name, values in each.items()}
    if not texts:
        raise UsageError("A sweep needs values", remedy="--each lr=0.1,0.01")
    if unused := texts.keys() - used:
        remedy = f"Write {{{min(unused)}}} where its value belongs: in the command, in --env or in --data."
        raise UsageError(f"All runs would get the same {min(unused)}", remedy=remedy)
    count = math.prod(map(len, texts.values()))
    if count > MOST_RUNS:
        raise UsageError(f"This would be {count} runs, and a sweep has at most {MOST_RUNS}", remedy="Split it.")
    values = [dict(zip(texts, combination, strict=True)) for combination in product(*texts.values())]
    if len(repr(values)) > _LONGEST_VALUES:
        raise UsageError("The values of these runs are too long for one sweep", remedy="Split it.")
    return Sweep(values=values, at_most=at_most)


def _texts_of(name: str, values: Sequence[object]) -> list[str]:
    if not (isinstance(name, str) and _NAME.fullmatch(name)):
        raise UsageError(f"`{name}` in --each is not a valid name", remedy="Use letters, digits and `_`.")
    if isinstance(values, str) or not isinstance(values, Sequence) or not values:
        raise UsageError(f"{name} needs a list of values")
    texts = [str(value) for value in values]
    for text in texts:
        if not _VALUE.fullmatch(text):
            remedy = "Use letters, digits and _.+:/=@%- only. Choose anything else in the program, by a name or number."
            raise UsageError(f"`{text}` cannot be a value of {name}", remedy=remedy)
    if len(set(texts)) < len(texts):
        raise UsageError(f"{name} has a value twice", remedy="To repeat runs, add --each seed=1..3.")
    return texts
