"""The questions of `init`. None of them asks for a secret."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import typer
from pydantic import TypeAdapter, ValidationError

from mlops_infra.app.init.answers import NOWHERE, Answers, BackupChoice
from mlops_infra.app.init.backup_destination import FORMS, parse_destination
from mlops_infra.model.sections.ml import Ml
from mlops_infra.model.sections.units import Size, size_of
from mlops_infra.model.sections.values import ClusterName, HostOrAddress, NodeName, is_dns_name
from mlops_infra.terminal.console import write

__all__ = ["ask_destination", "ask_hosts", "ask_name", "ask_optional", "parse_size"]

_CHANNELS = dict.fromkeys(("slack", "msteams", "discord", "webhook"), "url") | {"pagerduty": "routing_key"}


def ask_name() -> str:
    return _ask("Name of the cluster [mlops]", partial(_valid, ClusterName, "name, such as ml-lab")) or "mlops"


def ask_hosts(title: str) -> list[str]:
    return _ask(f"{title}: addresses or NAME=ADDRESS, with spaces between", _hosts) or []


def ask_optional(answers: Answers) -> None:
    """Fills in what no option has set."""
    _say("Enter skips each further question, except that about the backups of an ML platform.")
    answers.gpus = answers.gpus or _ask("Nodes with NVIDIA's GPUs: names or addresses", partial(_nodes, answers)) or []
    answers.ml = answers.ml or _ask("Domain for MLflow, S3 and the registry", _domain)
    answers.receiver = _ask(f"Send alerts to ({', '.join(_CHANNELS)})", _receiver)
    answers.backup_to = answers.backup_to or ask_destination(is_required=bool(answers.ml))
    if answers.ml and not answers.store_size:
        answers.store_size = _ask(f"Size of the object store for data sets and results [{Ml().volume}]", parse_size)


def ask_destination(*, is_required: bool) -> BackupChoice | None:
    """Enter never chooses `nowhere`: it skips the question, or repeats it if an answer is required."""
    _say("Without a destination for backups, results and volumes are lost with their disk. It can be")
    for form, meaning in FORMS.items():
        _say(f"  {form:<28}{meaning}")
    if not is_required:
        return _ask("Copy backups to (Enter: decide later)", parse_destination)
    while (choice := _ask("Copy backups to", parse_destination)) is None:
        _say(f"  the ML services need an answer: write a destination, or the word `{NOWHERE}`")
    return choice


def parse_size(said: str) -> str:
    """A size as cluster.yaml has it. Raises ValueError, also for one that is so small that its unit must be missing."""
    size = _valid(Size, "size, such as 500Gi or 2Ti", said)
    if size_of(size) < size_of("1Gi"):
        raise ValueError(f"`{said}` is less than 1Gi: write the size with its unit, such as 500Gi")
    return size


def _ask[T](question: str, parse: Callable[[str], T]) -> T | None:
    """Asks again while `parse` raises ValueError."""
    while said := typer.prompt(question, default="", show_default=False).strip():
        try:
            return parse(said)
        except ValueError as error:
            _say(f"  {error}")
    return None


def _say(line: str) -> None:
    write(sys.stderr, f"{line}\n")


def _valid(kind: Any, what: str, said: str) -> str:
    try:
        TypeAdapter(kind).validate_python(said)
    except ValidationError:
        raise ValueError(f"`{said}` is not a valid {what}") from None
    return said


def _hosts(said: str) -> list[str]:
    words = said.replace(",", " ").split()
    for name, equals, address in (word.rpartition("=") for word in words):
        _valid(HostOrAddress, "address", address)
        if equals:
            _valid(NodeName, "name, such as gpu-1", name)
    return words


def _nodes(answers: Answers, said: str) -> list[str]:
    nodes, words = (*answers.masters, *answers.workers), said.replace(",", " ").split()
    if {*words} - {word for host in nodes for word in (host.name, host.address)}:
        raise ValueError(f"the nodes are {', '.join(host.name for host in nodes)}")
    return words


def _domain(said: str) -> str:
    if not is_dns_name(said.lower()):
        raise ValueError("write a DNS name, such as ml.example.com")
    return said.lower()


def _receiver(said: str) -> dict[str, Any]:
    if not (key := _CHANNELS.get(channel := said.lower())):
        raise ValueError("write one of these words; e-mail and others can be added to the file")
    variable = f"{channel}_{key}".upper()
    _say(f"  set {variable} in the environment before `up`")
    return {"name": "team", channel: {key: {"env": variable}}}
