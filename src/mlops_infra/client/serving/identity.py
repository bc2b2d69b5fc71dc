"""The client's part of a version's digests. The release's pod adds the files, the data and the packages."""

from __future__ import annotations

from dataclasses import asdict, replace

from mlops_infra.client.project.assignments import VALUE_PREFIX
from mlops_infra.client.runs.credentials import credentials_of
from mlops_infra.client.runs.submit import Submission
from mlops_infra.client.serving.serving_objects import Serving
from mlops_infra.common.image_name import is_pinned
from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.order import Rollout
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.serving.content import digest_of_values

_HIDES_VALUES = "mlops/hides-values"
"""The annotation of the pods of an endpoint whose digests let nobody try values of credentials."""
_MODEL_START = (
    "import runpy, sys; sys.path[0] = '/etc/mlops/programs'; "
    "runpy.run_module('mlops_infra.pod.model_server', run_name='__main__')"
)
"""Stands for the start of our model server. Stored digests have this text, so it must not follow the real one."""
_OF_RECIPE = ("command", "model", "folder", "python", "image", "data", "env", "weights")
_OF_RESOURCES = ("gpus", "gpu_type", "cpus", "memory")
_OF_THE_RELEASE = (
    "person",
    "trial",
    "replaces",
    "allows_slower",
    "allows_different",
    "options",
    "keeps_options",
    "repeats",
    "start_timeout",
    "share",
    "holds",
)
"""The fields of Serving that say how a version takes over, and not what it is."""


def _first_image_of_engine(image: str, settings: Settings) -> str:
    """Returns the default of the setting that has this image, which never moves. Any other image stays as it is."""
    firsts = {
        settings.vllm_image: Settings.vllm_image,
        settings.llama_cpp_image: Settings.llama_cpp_image,
        settings.llama_cpp_cuda_image: Settings.llama_cpp_cuda_image,
    }
    return firsts.get(image, image)


def with_digests(rollout: Rollout, submission: Submission, serving: Serving, running: Json | None) -> Rollout:
    """The endpoint's keys have to exist. `running` is its Deployment."""
    recipe = submission.recipe
    # An endpoint keeps its kind of digests, because they are compared with those that its rollbacks have withdrawn.
    hides_values = running is None or _HIDES_VALUES in running["spec"]["template"]["metadata"]["annotations"]
    if hides_values:
        rollout.serving["deployments"]["spec"]["template"]["metadata"]["annotations"][_HIDES_VALUES] = "true"
    elif submission.command_with_values:
        env = {name: value for name, value in recipe.env.items() if not name.startswith(VALUE_PREFIX)}
        recipe = replace(recipe, command=submission.command_with_values, env=env)
    if recipe.model:
        recipe = replace(recipe, command=["python3", "-c", _MODEL_START, recipe.command[-1]])
    settings = submission.session.settings
    engine: tuple[str, ...] = ()
    if not serving.options.get("image") and (first := _first_image_of_engine(recipe.image, settings)) != recipe.image:
        # A newer engine makes a new version, but weights that were rolled back stay refused.
        engine = (recipe.image,)
        recipe = replace(recipe, image=first)
    fields = asdict(recipe)
    program = {name: fields[name] for name in (*_OF_RECIPE, *_OF_RESOURCES)}
    options = {name: value for name, value in asdict(serving).items() if name not in _OF_THE_RELEASE}
    if not serving.recording:
        del options["recording"]  # Stored digests lack these two.
    if not serving.sleep_after:
        del options["sleep_after"]
    packages = sorted(serving.options.get("packages", ()))
    if day := serving.options.get("as_of"):
        program["as_of"] = day
    salt = ""
    if recipe.secrets or (hides_values and credentials_of(recipe)):
        # Viewers can read the digest, and must not be able to try passwords against it. They cannot read a Secret.
        salt = submission.session.api("GET", f"secrets/serve-{serving.name}")["metadata"]["uid"]
    asked = digest_of_values(program, options, packages, salt, submission.secret_values())
    # The same tag may be another image.
    unknown = submission.id if serving.options.get("image") and not is_pinned(recipe.image) else ""
    added = (settings.image, settings.gateway_image, settings.domain, settings.variables, settings.claims)
    circumstances = digest_of_values(added, serving.start_timeout, unknown, *engine)
    return replace(
        rollout,
        asked=asked,
        program=digest_of_values(fields["weights"] or recipe.command),
        keeps_options=serving.keeps_options,
        circumstances=circumstances,
        repeats=serving.repeats,
    )
