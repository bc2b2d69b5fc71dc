"""The values of `--env-file`, which reach a run as secrets."""

from __future__ import annotations

import io
import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.base.run_options import Options, data_sets
from mlops_infra.client.project.decoding import decode
from mlops_infra.client.project.home_paths import paths_with_tilde
from mlops_infra.client.project.laptop_paths import local_paths_in
from mlops_infra.errors import ConfigError, UsageError
from mlops_infra.model.loading.files import Unreadable, read_bytes
from mlops_infra.pod.contract.credentials import GUESSED_TAG, has_two_signs_of_a_secret, is_credential
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.secret_files import SETTINGS_TAG

PATHS_TAG = "mlops.env_files"
"""The tag of a notebook with a JSON list of its files of `--env-file`, which `mlops exec` must not send."""
_OF_THE_PLATFORM = re.compile(
    r"MLOPS_(RUN|POD|HOME|NAMESPACE|INSIDE)|MLFLOW_(TRACKING_\w+|REGISTRY_URI|RUN_ID|EXPERIMENT_ID|WORKSPACE)"
    r"|USER|HOME|PATH|TMPDIR|LD_LIBRARY_PATH|LD_PRELOAD|PYTHONHOME|VIRTUAL_ENV|CONDA_PREFIX"
    r"|HF_HOME|HF_TOKEN_PATH|TORCH_HOME|UV_CACHE_DIR|(CUDA|NVIDIA)_VISIBLE_DEVICES"
    r"|SSL_CERT_FILE|(REQUESTS|CURL|AWS)_CA_BUNDLE|AWS_PROFILE|(?i:(https?|all|no)_proxy)"
)
"""With a laptop's values for these, a run would not find its programs, its GPUs, or the MLflow that saves its files."""
_REGIONS = ("AWS_REGION", "AWS_DEFAULT_REGION")
_OF_ANOTHER_STORE = re.compile(r"AWS_(ACCESS_KEY_ID|ENDPOINT_URL\w*|BEARER_TOKEN_\w+)")
"""Without one of these, a region would be used with the platform's S3, which has its own."""
_PLANNED_WITH = ("MLFLOW_EXPERIMENT_NAME", "PYTHONPATH")
"""These decide a run's experiment and its imports, so they have to be in its recipe."""
_LOCAL_SERVER = re.compile(r"(//|@)(localhost|127\.0\.0\.1)\b")


@dataclass(frozen=True)
class EnvFiles:
    """The files of `--env-file`, and what a run gets of them."""

    paths: frozenset[Path] = frozenset()
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    variables: Mapping[str, str] = field(default_factory=dict)
    stray_regions: Mapping[str, str] = field(default_factory=dict)
    """The settings of a region that are not passed, because no key or endpoint comes with them."""

    def add_to(self, options: Options) -> Options:
        """Returns the options with these variables, in place of those from defaults or from an earlier version."""
        env = {name: value for name, value in options.env.items() if name not in self.secrets}
        secrets = list(dict.fromkeys([*options.secrets, *sorted(self.secrets)]))
        return replace(options, env={**env, **self.variables}, secrets=secrets)

    def tags(self, earlier_settings: Iterable[str] = ()) -> dict[str, str]:
        """Returns the tags that name the settings and the mere guesses, so that a model's name withholds no file."""
        settings = [name for name in sorted(self.secrets) if not is_credential(name, self.secrets[name])]
        settings += [name for name in earlier_settings if name not in self.secrets]
        doubtful = {name for name, value in self.secrets.items() if not has_two_signs_of_a_secret(name, value)}
        names = {SETTINGS_TAG: settings, GUESSED_TAG: sorted(doubtful.difference(settings))}
        return {tag: ",".join(names[tag]) for tag in names if names[tag]}

    def with_guesses(self, repeated: Recipe) -> Recipe:
        """Returns an earlier run's recipe with the tag of the mere guesses. One from before 0.7 lacks it."""
        if guessed := self.tags().get(GUESSED_TAG):
            return replace(repeated, tags={GUESSED_TAG: guessed} | repeated.tags)
        return repeated

    def paths_tag(self, root: Path) -> dict[str, str]:
        """Returns the tag that names the files in this project. An empty list says that there are none."""
        names = sorted(path.relative_to(root).as_posix() for path in self.paths if path.is_relative_to(root))
        return {PATHS_TAG: json.dumps(names)}

    def secrets_for_repeating(self, names: list[str], say: Callable[[str], None]) -> Mapping[str, str]:
        """Returns the secrets for a run that repeats one with secrets of these names."""
        if new := sorted(self.secrets.keys() - names):
            say(f"--env-file does not pass {', '.join(new)}, which the earlier run did not have")
        # The earlier run may have had a region for a key that was given with --secret.
        return {name: value for name, value in self.stray_regions.items() if name in names} | dict(self.secrets)


NO_ENV_FILES = EnvFiles()


def read_env_files(options: Options, folder: Path, say: Callable[[str], None]) -> EnvFiles:
    """Reads the files of the options as they were typed, whose --env and --secret go first. Raises InfraError."""
    if not options.env_files:
        return NO_ENV_FILES
    from dotenv import dotenv_values

    paths = {name: folder / os.path.expanduser(name) for name in options.env_files}  # noqa: PTH111 - never fails
    # As one text, so that ${NAME} finds the values of an earlier file.
    text = "\n".join(_checked_text(name, path) for name, path in paths.items())
    typed = {*options.env, *(name for name in options.secrets if name in os.environ)}
    values = {}
    for name, value in dotenv_values(stream=io.StringIO(text)).items():
        # The blanks of a template must not replace the run's keys for S3.
        if value is None or name in typed or (name.startswith("AWS_") and not value):
            continue
        values[name] = value
    has_own_store = any(map(_OF_ANOTHER_STORE.fullmatch, [*values, *options.env, *options.secrets]))
    stray_regions = {}
    if not has_own_store:
        stray_regions = {name: values[name] for name in _REGIONS if name in values and name not in options.secrets}
    left_out = [name for name in values if name in stray_regions or _OF_THE_PLATFORM.fullmatch(name)]
    values = {name: value for name, value in values.items() if name not in left_out}
    if left_out:
        say(f"--env-file does not pass {', '.join(left_out)}: a run has its own settings. To replace one, use --env.")
    variables = {name: value for name, value in values.items() if name in _PLANNED_WITH and value}
    secrets = {name: value for name, value in values.items() if name not in _PLANNED_WITH}
    for notice in _notices_about(secrets, options):
        say(notice)
    return EnvFiles(frozenset(path.resolve() for path in paths.values()), secrets, variables, stray_regions)


def _checked_text(name: str, path: Path) -> str:
    """Raises InfraError for a line that python-dotenv would skip. No message shows a line, which may be a secret."""
    from dotenv.parser import parse_stream

    try:
        text = decode(read_bytes(path, 2**20), name)
    except Unreadable as error:
        remedy = "Give its path from the current folder, as in --env-file .env."
        if outer_run():
            remedy = "Such files are not sent. Give --env-file to the outer run, and --secret NAME to this one."
        raise UsageError(f"--env-file {name} {error}", remedy=remedy) from None
    for binding in parse_stream(io.StringIO(text)):
        if binding.error or (binding.key and not re.fullmatch(r"[A-Za-z_]\w*", binding.key, re.ASCII)):
            written = binding.original.string
            line = binding.original.line + written.removesuffix(written.lstrip()).count("\n")
            remedy = (
                "Write it so, or begin it with #. A name has only letters, digits and `_`, and quotes must be closed."
            )
            raise ConfigError(f"Line {line} of {name} is not NAME=VALUE", remedy=remedy)
    return text


def _notices_about(secrets: Mapping[str, str], options: Options) -> Iterator[str]:
    mounted = data_sets(options.data)
    local = [
        name
        for name, value in secrets.items()
        if local_paths_in(value, mounted) or any(paths_with_tilde(value)) or _LOCAL_SERVER.search(value)
    ]
    if local and not outer_run():
        yield (
            f"--env-file names a local path or server in {', '.join(local)}, which a run does not have. "
            f"To replace a value, add --env {local[0]}=VALUE."
        )
    if "AWS_ACCESS_KEY_ID" in secrets and "AWS_ENDPOINT_URL" not in {*secrets, *options.env, *options.secrets}:
        yield (
            "AWS_ACCESS_KEY_ID of --env-file replaces the run's key for the platform's S3. "
            "If it is for another store, add --env AWS_ENDPOINT_URL=URL."
        )
