"""The options of a run and of an endpoint, as the commands and the Python API both take them."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from types import UnionType
from typing import Any, Literal, get_args

from mlops_infra.common.durations import HOW_TO_WRITE, parse_duration
from mlops_infra.errors import UsageError
from mlops_infra.pod.contract.names import GATEWAY_PORT, METRICS_PORT
from mlops_infra.pod.contract.oom_kills import ALLOWED, FAIL, OOM_KILLS_TAG
from mlops_infra.pod.contract.recipe import Recipe

Priority = Literal["low", "normal", "high"]
_LONGEST_DURATION = 10**6 * 86400
_VARIABLE = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_TAKEN = "/work /cache /shared /opt/mlops /tmp /etc /dev /proc /sys /usr /bin /sbin /lib /lib64 /run /var/run"
"""The folders of a pod that cannot have a data set."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """The options of `mlops run`. None stands for the default, or for the value of the run that is continued.

    Raises UsageError for a wrong value.
    """

    name: str = ""
    gpus: int | str | None = None
    cpus: float | None = None
    memory: str | None = None
    nodes: int | None = None
    time: str | None = None
    priority: Priority | None = None
    save_limit: str | None = None
    data: Sequence[str] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    secrets: Sequence[str] = ()
    env_files: Sequence[str] = ()
    packages: Sequence[str] = ()
    python: str = ""
    as_of: str = ""
    image: str = ""
    experiment: str = ""
    with_mlops: bool = False
    allow_oom_kills: bool | None = None

    @property
    def models(self) -> list[str]:
        """The models among the packages."""
        return [package for package in self.packages if package.startswith("models:")]

    def __post_init__(self) -> None:
        if self.name != "" and not (isinstance(self.name, str) and is_run_name(self.name)):
            remedy = "Use up to 63 letters, digits, `.`, `_` and `-`, which do not look like an id."
            raise UsageError(f"--name {self.name} is not a valid run name", remedy=remedy)
        _check_count("--nodes", self.nodes, least=1)
        if self.cpus is not None and not (isinstance(self.cpus, int | float) and 0.01 <= self.cpus <= 10_000):
            raise UsageError(f"--cpus takes a number from 0.01 to 10000, and not {self.cpus!r}")
        if self.priority not in (None, *get_args(Priority)):
            raise UsageError("--priority takes low, normal or high")
        for name in ("data", "secrets", "env_files", "packages"):
            check_words(name, getattr(self, name))
        check_words("python, image and experiment", [self.python, self.image, self.experiment])
        if self.image and (self.python or self.packages or self.as_of):
            raise UsageError("With --image nothing is installed", remedy="Leave out --with, --python and --as-of.")
        check_type("as_of", self.as_of, str, 'a string such as "2023-07-24"')
        check_type("with_mlops", self.with_mlops, bool, "True or False")
        check_type("allow_oom_kills", self.allow_oom_kills, bool | None, "True or False")
        if self.image and self.with_mlops:
            raise UsageError("With --image nothing is installed, not even `mlops`", remedy="Give it to the inner runs.")
        check_type("env", self.env, Mapping, "a dictionary")
        if not all(_VARIABLE.fullmatch(name) and isinstance(value, str) for name, value in self.env.items()):
            raise UsageError("--env takes NAME=VALUE, and the value must be a string")
        if not all(map(_VARIABLE.fullmatch, self.secrets)):
            remedy = "export NAME=…, then use --secret NAME."
            raise UsageError("--secret takes only the name of a variable", remedy=remedy)
        self.limits()
        data_sets(self.data)

    @property
    def changes_environment(self) -> bool:
        """Whether these options give the program other packages, variables or data."""
        installs = self.packages or self.python or self.as_of or self.image or self.with_mlops
        return bool(self.data or self.env or self.secrets or installs)

    def limits(self) -> dict[str, Any]:
        """Returns the fields of a recipe that may differ when a run is repeated, as far as they are given."""
        given: dict[str, Any] = {"cpus": self.cpus, "nodes": self.nodes, "priority": self.priority}
        if self.gpus is not None:
            given["gpus"], given["gpu_type"] = _gpus_of(self.gpus)
        if self.memory is not None:
            given["memory"] = _memory_of(self.memory)
        if self.time is not None:
            given["seconds"] = seconds_of(self.time, "--time")
        if self.save_limit is not None:
            given["save_limit"] = _save_limit_of(self.save_limit)
        return {name: value for name, value in given.items() if value is not None}

    def tags(self) -> dict[str, str]:
        """Returns the tags of a recipe that may differ when a run is repeated, as far as they are given."""
        if self.allow_oom_kills is None:
            return {}
        return {OOM_KILLS_TAG: ALLOWED if self.allow_oom_kills else FAIL}

    def recipe(self, kind: str, command: Sequence[str]) -> Recipe:
        """Returns a recipe that still lacks all that comes from the project."""
        recipe = Recipe(
            kind=kind,
            name=self.name,
            command=list(command),
            data=data_sets(self.data),
            env=dict(self.env),
            secrets=list(self.secrets),
            python=self.python,
            image=self.image,
            experiment=self.experiment,
        )
        if kind == "run":
            recipe = replace(recipe, tags={OOM_KILLS_TAG: FAIL} | self.tags())
        return replace(recipe, **self.limits())


ENDPOINT_DEFAULTS: dict[str, Any] = {
    "public": False,
    "grpc": False,
    "batch": 1,
    "replicas": 2,
    "canary": "2m",
    "start_timeout": "15m",
    "hang_timeout": "10m",
    "sleep_after": "never",
    "record": False,
    "record_share": 100,
    "record_days": 30,
}


@dataclass(frozen=True, kw_only=True)
class EndpointOptions:
    """The options that only `mlops serve` has. None stands for the default, or with `keep` for the earlier value.

    Raises UsageError for a wrong value.
    """

    name: str = ""
    port: int = 0
    health: str = ""
    public: bool | None = None
    grpc: bool | None = None
    sticky: bool | None = None
    batch: int | None = None
    replicas: int | None = None
    max_replicas: int | None = None
    canary: str | None = None
    start_timeout: str | None = None
    hang_timeout: str | None = None
    sleep_after: str | None = None
    keep: bool = False
    replace: bool = False
    allow_slower: bool = False
    allow_repeat: str = ""
    allow_different: bool = False
    check: str = ""
    share: int | None = None
    hold: bool = False
    record: bool | None = None
    record_share: int | None = None
    record_days: int | None = None

    def __post_init__(self) -> None:
        _check_count("--port", self.port, least=0, most=65535)
        if self.port in (GATEWAY_PORT, METRICS_PORT):
            raise UsageError(f"The gateway uses port {self.port}", remedy="Let your server listen on another port.")
        _check_count("--batch", self.batch, least=1, most=1000)
        _check_count("--replicas", self.replicas, least=1)
        _check_count("--max-replicas", self.max_replicas, least=1)
        _check_count("--share", self.share, least=1, most=99)
        _check_count("--record-share", self.record_share, least=1, most=100)
        _check_count("--record-days", self.record_days, least=1, most=3650)
        if self.replace and (self.share or self.hold):
            raise UsageError("With --replace there is no canary for --share or --hold", remedy="Leave one of them out.")
        if self.replicas is not None:
            self.check_max_replicas()
        for name in (
            "public",
            "grpc",
            "sticky",
            "keep",
            "replace",
            "allow_slower",
            "allow_different",
            "hold",
            "record",
        ):
            check_type(name, getattr(self, name), bool | None, "True or False")
        check_type("check", self.check, str, "the path of a file, as a string")
        check_type("allow_repeat", self.allow_repeat, str, "the id of a version")
        if self.allow_repeat and not re.fullmatch(r"[0-9a-f]{8}", self.allow_repeat):
            remedy = "Copy the id from `mlops ps`, or from the message that has refused the release."
            raise UsageError(f"--allow-repeat {self.allow_repeat} is not the id of a version", remedy=remedy)
        if self.grpc and self.health:
            raise UsageError(
                "--health cannot be combined with --grpc", remedy="Open the port only when the server is ready."
            )
        seconds_of(self.value("canary"), "--canary")
        seconds_of(self.value("start_timeout"), "--start-timeout")
        if seconds_of(self.value("hang_timeout"), "--hang-timeout") < 30:
            raise UsageError("--hang-timeout is too short to tell that a program hangs", remedy="Give at least 30s.")
        if 0 < self.idle_seconds < 10:
            raise UsageError("--sleep-after is too short", remedy="Give at least 10s.")

    @property
    def idle_seconds(self) -> int:
        """Those of --sleep-after, or 0 if it never sleeps."""
        text = self.value("sleep_after")
        return 0 if text == "never" else seconds_of(text, "--sleep-after")

    def check_max_replicas(self) -> None:
        """Without `replicas` this has to wait: they depend on the kind of model, and on the earlier version."""
        if self.max_replicas is not None and self.max_replicas < self.value("replicas"):
            raise UsageError(f"--max-replicas is below the {self.value('replicas')} of --replicas")

    def has(self, name: str) -> bool:
        """Whether this option is given."""
        value = getattr(self, name)
        return value is False or bool(value)

    def value(self, name: str) -> Any:
        """Returns one of the options in ENDPOINT_DEFAULTS, or its default."""
        value = getattr(self, name)
        return ENDPOINT_DEFAULTS[name] if value is None else value


def check_type(name: str, value: object, expected: type | UnionType, in_words: str) -> None:
    """Raises UsageError for an argument of the wrong type, which would otherwise fail later and less clearly."""
    if not isinstance(value, expected):
        raise UsageError(f"`{name}` has to be {in_words}, and is of the type {type(value).__name__}")


def check_words(name: str, words: Sequence[str]) -> None:
    """Raises UsageError unless these are texts. Python would take one text for a list of its letters."""
    if isinstance(words, str):
        raise UsageError(f"{name} must be a list of strings, not one string")
    if not all(isinstance(word, str) for word in words):
        raise UsageError(f"Only strings can be given as {name}")


def is_run_name(text: str) -> bool:
    is_id = re.fullmatch(r"((run|notebook|release|sweep|schedule)-)?[0-9a-f]{8}|[0-9a-f]{32}", text)
    return not is_id and bool(re.fullmatch(r"\w[\w.-]{0,62}", text, re.ASCII))


def seconds_of(text: str, option: str) -> int:
    """Returns the seconds of a time span such as `1h30m`. Raises UsageError."""
    seconds = parse_duration(str(text))
    if not seconds or seconds > _LONGEST_DURATION:
        raise UsageError(f"{option} {text} is not a duration", remedy=HOW_TO_WRITE)
    return seconds


def data_sets(given: Sequence[str]) -> dict[str, str]:
    """Returns the addresses of `--data`, by their folders. Raises UsageError."""
    found: dict[str, str] = {}
    for text in given:
        _refuse_home_folder(text)
        parts = re.fullmatch(r"((?:s3://[\w.-]+|run:[\w.-]+|[\w{][\w{}-]*)(?:/.*)?):(/[^/:][^:]*)", text, re.ASCII)
        if not parts or "/.." in parts[2]:
            remedy = (
                "Write it as s3://datasets/images:/data, as run:NAME:/data for a run's files, "
                "or as NAME:/data for a folder in `mlops ps --all`."
            )
            raise UsageError(f"--data {text} does not name objects and an absolute folder", remedy=remedy)
        folder = PurePosixPath(parts[2])
        for other in map(PurePosixPath, (*_TAKEN.split(), *found)):
            if folder.is_relative_to(other) or other.is_relative_to(folder):
                raise UsageError(f"--data {text} collides with {other}", remedy="Choose a folder such as /data/NAME.")
        found[str(folder)] = parts[1].rstrip("/")
    return found


def _refuse_home_folder(text: str) -> None:
    """A run's home folder is /work, where nothing can be mounted."""
    if found := re.fullmatch(r"(.+):(~|\$HOME|\$\{HOME\}|/work)(/[^:]*)?", text):
        source, home, rest = found.groups("")
        option = shlex.quote(f"{source}:/data{rest}")
        raise UsageError(
            f"--data {text} is in the run's home folder, where nothing can be mounted",
            remedy=f"Use --data {option}, and change your program to read /data{rest} instead of {home}{rest}.",
        )


def _check_count(option: str, count: int | None, *, least: int, most: int | None = None) -> None:
    if count is None:
        return
    if type(count) is not int or count < least:
        raise UsageError(f"{option} takes a whole number of at least {least}")
    if most is not None and count > most:
        raise UsageError(f"{option} takes a number of at most {most}")


def _gpus_of(given: int | str) -> tuple[int, str]:
    """Returns the number and the type in a value such as `2`, `h100:2` or `40G`."""
    text = str(given).strip().lower() if type(given) in (int, str) else ""
    if re.fullmatch(r"[0-9]{1,6}", text):
        return int(text), ""
    found = re.fullmatch(r"([a-z0-9][a-z0-9 _.-]*)(?::([1-9][0-9]{0,5}))?", text)
    if not found or re.fullmatch(r"[0-9.]+", text):
        remedy = "Write it as 2, h100:2, 40G:1 or shared:1. `mlops ps --all` lists the types."
        raise UsageError(
            f"--gpus takes a whole number of at least 0, or a type with one, and not {given}", remedy=remedy
        )
    return int(found[2] or 1), found[1]


def _bytes_of(text: str) -> int | None:
    found = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]+)?) ?([MGT])I?B?", str(text).upper())
    return int(float(found[1]) * 1024 ** (2 + "MGT".index(found[2]))) if found else None


def _memory_of(text: str) -> str:
    """Returns a size as Kubernetes writes it."""
    mebibytes = (_bytes_of(text) or 0) // 2**20
    if mebibytes < 16:
        raise UsageError(f"--memory {text} is not a size of at least 16M", remedy="Write it as 512M or 16G.")
    return f"{mebibytes}Mi" if mebibytes % 1024 else f"{mebibytes // 1024}Gi"


def _save_limit_of(text: str) -> int:
    limit = 0 if text == "0" else _bytes_of(text)
    if limit is None:
        raise UsageError(f"--save-limit {text} is not a size", remedy="Write it as 500M, 20G or 0.")
    return limit
