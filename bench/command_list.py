"""How bench/commands.py times each command, method and view, or why it does not.

They are timed in the order of these lists. A name in braces stands for something that the benchmark has made.
"""

from __future__ import annotations

import inspect
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import mlops_infra.client.page
from mlops_infra.cli.main import COMMANDS, load
from mlops_infra.client.api import Client
from mlops_infra.client.cli.commands import command_line

LOCAL, READ, START, CHANGE = 0.3, 1.0, 3.0, 10.0
"""The seconds after which a person finds it slow: without the platform, to read, to start a pod, to change more."""


@dataclass(frozen=True)
class Case:
    text: str
    aim: float = READ
    until: str = ""
    """For a command that does not end by itself: the text that it prints when it is ready."""

    def words(self, names: dict[str, str]) -> list[str]:
        return [word.format_map(names) for word in shlex.split(self.text)]


URL = "http://127.0.0.1"
SERVER = "--port=8000 --replicas=1 --max-replicas=1 --cpus=0.05 -- python -m http.server"
CLIENT = (
    Case("--help", LOCAL),
    Case("docs run", LOCAL),
    Case("env", LOCAL),
    Case("login {grant}"),
    Case("ps"),
    Case("ps --all"),
    Case("usage"),
    Case("ui --no-browser", until=URL),
    Case("logs {live}"),
    Case("logs {old}"),
    Case("ssh {live} -- true"),
    Case("open {live} 8000 --no-browser", until=URL),
    Case("run --dry-run python train.py"),
    Case("run --dry-run python digits.py"),
    Case("run --name={new}-run --experiment={person} --cpus=0.05 python train.py", START),
    Case("wait {new}-run"),
    Case("ps {new}-run {old}"),
    Case("secret list"),
    Case("webhook list"),
    Case("pull {new}-run --to={out}"),
    Case("rm {new}-run --yes"),
    Case("notebook --name={new}-book --experiment={person} --cpus=0.05 --no-browser", CHANGE, until=URL),
    Case("exec {new}-book -- echo first", START),
    Case("exec {new}-book -- echo again", 0.5),
    Case("stop {new}-book --yes", START),
    Case("run --name={new}-daily --experiment={person} --every='0 3 1 1 *' true", START),
    Case("schedule {new}-daily"),
    Case("renew {new}-daily --yes"),
    Case("stop {new}-daily --yes"),
    Case(f"serve --name={{endpoint}} --env=BY={{new}} --hold {SERVER}", CHANGE),
    Case("promote {endpoint}", CHANGE),
    Case("key {endpoint}"),
    Case("logs {endpoint}"),
    Case("rollback {endpoint}", CHANGE),
)

INFRA = (
    Case("--help", LOCAL),
    Case("docs", LOCAL),
    Case("explain", LOCAL),
    Case("config schema", LOCAL),
    Case("config show", LOCAL),
    Case("validate", LOCAL),
    Case("hosts list", LOCAL),
    Case("runs list", LOCAL),
    Case("runs show", LOCAL),
    Case("mirror status"),
    Case("lab status"),
    Case("lab exec master-1 -- true"),
    Case("lab ssh master-1 -- true"),
    Case("lab run -- true"),
    Case("lab curl -- --version"),
    Case("hosts ping"),
    Case("hosts exec -- true"),
    Case("kubeconfig"),
    Case("plan", START),
    Case("status", START),
    Case("doctor", CHANGE),
    Case("doctor bundle --out={out}.tar.gz", CHANGE),
    Case("events"),
    Case("logs kubelet"),
    Case("certs status"),
    Case("lb status"),
    Case("masters status"),
    Case("workers status"),
    Case("storage status"),
    Case("ingress ca"),
    Case("ml status", START),
    Case("ml dumps"),
    Case("upgrade status"),
    Case("upgrade plan", START),
    Case("backup list"),
    Case("access list"),
    Case("access client --out={out}", START),
    Case("access kubeconfig --for={new} --role=viewer --out={out}.kubeconfig", START),
    Case("access revoke {new}", START),
)

_PARTS = "access addons hosts ingress lb logging masters metallb metrics ml monitoring network security storage workers"
NOT_TIMED = {
    "bench/fresh.py and bench/noop.py have it": "up",
    "it is a part of `up`, whose reads `plan` makes too": ", ".join(f"{part} apply" for part in _PARTS.split()),
    "bench/weekly.py has it": "smoke, backup etcd",
    "bench/recovery.py has it": "backup drill, backup restore",
    "bench/volumes.py has it": "backup volumes",
    "bench/upgrade.py has it": "upgrade apply",
    "bench/machines.py has it": "hosts patch, masters replace",
    "it removes or stops hosts": (
        "reset, masters remove, masters move, workers remove, hosts maintenance on, hosts maintenance off, "
        "lab up, lab down, lab fail, lab heal, lab reset"
    ),
    "it replaces or deletes the platform's data": (
        "backup restore-volume, backup put-back, backup prune, ml restore, ml migrate, ml collect, ml dump, "
        "ml delete-team-data"
    ),
    "it replaces keys or settings": (
        "init, config pull, hosts trust, certs renew, access rotate, secrets rotate, backup schedule"
    ),
    "it shows a secret": "secrets show, backup key export",
    "it needs a backup, or makes one": (
        "backup show, backup verify, backup resources, backup copy, backup copies, backup fetch, backup key path, "
        "backup unpack, "
        "upgrade rehearse"
    ),
    "the platform of one server lacks that part": (
        "metallb status, metallb set-pool, monitoring status, monitoring password, monitoring alerts test, "
        "logging password"
    ),
    "its time is that of the downloads": "mirror build, mirror add, mirror serve",
}
"""Commands of `mlops-infra`, by the reason."""

METHODS = {
    **dict.fromkeys(("run", "sweep", "schedule", "serve", "get", "logs", "files", "pull", "storage", "trials"), READ),
    **dict.fromkeys(("get_schedule", "pause_schedule", "resume_schedule", "start_schedule", "remove_schedule"), READ),
    **dict.fromkeys(("remove_files", "endpoint", "promote", "end_probation", "key", "callers", "remove"), READ),
    **dict.fromkeys(("runs", "reports", "secrets", "set_secret", "remove_secret", "webhooks"), READ),
    **dict.fromkeys(("wait", "stop", "add_key", "replace_key", "withdraw_key"), START),
    "rollback": CHANGE,
}
"""The aim of each method of the Python API. bench/command_client.py calls them."""
METHODS_NOT_TIMED = {
    "remove_unsaved": "it needs a full store",
    **dict.fromkeys(("pull_unsaved", "unsaved_files"), "it needs a run that has left files on its node"),
    "start": "`run` calls it",
    **dict.fromkeys(("set_webhook", "test_webhook", "remove_webhook"), "it needs a receiver"),
}

VIEWS = (
    "gpus",
    "runs",
    "runs?q=seed+7",
    "runs/{live}/log",
    "runs/{old}/metrics",
    "runs/{ended}/files",
    "runs/{sweep}/runs",
    "schedules",
    "endpoints",
    "usage",
)


def _names_below(name: str, command: Any) -> Iterator[str]:
    if not hasattr(command, "commands") or command.invoke_without_command:
        yield name
    for word, below in getattr(command, "commands", {}).items():
        yield from _names_below(f"{name} {word}", below)


def _is_timed(name: str, cases: tuple[Case, ...]) -> bool:
    return any(f"{case.text} ".startswith(f"{name} ") for case in cases)


def forgotten() -> list[str]:
    """Returns the commands, methods and views that the product has, and that are in no list here."""
    excused = {name for names in NOT_TIMED.values() for name in names.split(", ")}
    infra = [name for word, entry in COMMANDS.items() for name in _names_below(word, load(entry))]
    missing = [f"mlops-infra {name}" for name in infra if name not in excused and not _is_timed(name, INFRA)]
    missing += [f"mlops {name}" for name in command_line().commands if not _is_timed(name, CLIENT)]
    methods = {name for name, _ in inspect.getmembers(Client, inspect.isfunction)}
    unlisted = methods - METHODS.keys() - METHODS_NOT_TIMED.keys()
    missing += [f"Client.{name}" for name in sorted(unlisted) if not name.startswith(("_", "prepare_"))]
    static = Path(mlops_infra.client.page.__file__).with_name("static")
    views = re.findall(r'\["(\w+)", \{ title:', (static / "main.js").read_text())
    tabs = re.findall(r'(\w+): \["\w+", \w+Tab\]', (static / "run.js").read_text())
    assert views and tabs, "the page declares its views in another way now"
    shown = {path.rpartition("/")[2] for path in VIEWS}
    return missing + [f"the view {name}" for name in (*views, *tabs) if name not in shown]
