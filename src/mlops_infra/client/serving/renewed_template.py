"""The pod template of a served version, with this release's programs around the same code and packages.

It is made from the template that runs, because the project and the release's record in MLflow may be gone.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra.client.base.run_options import ENDPOINT_DEFAULTS, EndpointOptions, Options, seconds_of
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.credentials import with_credentials_tag
from mlops_infra.client.serving.gateway import CONFIG_FILE, LUA_FILE, Program
from mlops_infra.client.serving.kept_options import Earlier
from mlops_infra.client.serving.language_models import is_language_model
from mlops_infra.client.serving.masked_log import mask_log, names_and_command, uses_python_of_the_platform
from mlops_infra.client.serving.served_model import MODEL_PORT
from mlops_infra.client.serving.serving_objects import Serving, Version, recording_of, rollout_of
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.kube.guarantees import PERSON
from mlops_infra.pod.contract.endpoints import ENDPOINT, SERVES, has_helper
from mlops_infra.pod.contract.model_inputs import LENIENT_INPUTS, STRICT_SINCE
from mlops_infra.pod.contract.names import KEY_MAP
from mlops_infra.pod.contract.order import Gpus
from mlops_infra.pod.contract.programs_release import has_older_programs
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.sleep import sleep_after
from mlops_infra.pod.jobs.folder_mounts import mounted_folders
from mlops_infra.pod.jobs.objects import model_server, own_program
from mlops_infra.pod.saving.withheld import secret_names
from mlops_infra.pod.serving.switching import STORED, version_of
from mlops_infra.pod.snapshots.restore import digest_of_file

_OF_THE_VERSION = ("image", "workingDir", "envFrom", "resources")
"""The fields of the program's container that stay."""
_FIRST_PROGRAMS = "first-programs"
"""The volume with the model server of a version without a helper. Today's needs packages that such a version lacks."""


def renewed_template(session: Session, deployment: Json, say: Callable[[str], None]) -> Json:
    """Raises InfraError, or RequestError for the store."""
    old = deployment["spec"]["template"]
    version = _version(session, deployment)
    new: Json = rollout_of(version).serving["deployments"]["spec"]["template"]
    annotations = new["metadata"]["annotations"]
    files = {f"mlops/{name}": annotations[f"mlops/{name}"] for name in (CONFIG_FILE, LUA_FILE, KEY_MAP)}
    annotations.update(old["metadata"]["annotations"] | files)
    new["metadata"]["labels"] = old["metadata"]["labels"] | new["metadata"]["labels"]
    new["spec"] = old["spec"] | new["spec"] | {"affinity": old["spec"]["affinity"]}
    spec = new["spec"]
    spec["tolerations"] = _merged(old["spec"]["tolerations"], spec["tolerations"], "key")
    spec["volumes"] = _merged(old["spec"]["volumes"], spec["volumes"], "name")
    _keep_program(old["spec"]["containers"][0], spec["containers"][0])
    if version.serving.program == "model":
        server = spec["containers"][0]
        server["command"] = model_server(server["command"][-1])
        if has_older_programs(old, than=STRICT_SINCE):
            _keep_lenient_inputs(server, version, say)
    names = _masked_names(session, old["spec"]["containers"][0], version)
    mask_log(spec, names, has_other_image=version.has_other_image)
    fetch = spec["initContainers"][0]
    if has_helper(old):
        old_fetch = old["spec"]["initContainers"][0]
        arguments = old_fetch["command"][old_fetch["command"].index("-c") + 2 :]
        fetch["env"] = _merged(fetch["env"], old_fetch["env"], "name")
    else:
        say(f"downloading the archive of {version.serving.name}, whose digest release 0.3 has not noted")
        arguments = [version.stored, str(session.settings.cache_size), _digest_of(session, version.stored)]
    fetch["command"] = own_program("fetch", *arguments)
    if _has_first_model_server(old):
        _keep_first_model_server(old, spec)
        again = f"mlops serve {annotations[SERVES]} --name {version.serving.name} --keep"
        say(f"{version.serving.name} keeps the model server of release 0.3. The new one needs other packages: {again}")
    return new


def _version(session: Session, deployment: Json) -> Version:
    """Returns as much of a version as the containers around its program depend on."""
    template = deployment["spec"]["template"]
    annotations = template["metadata"]["annotations"]
    program = template["spec"]["containers"][0]
    serving = _serving(session, deployment)
    image_of_fetch = template["spec"]["initContainers"][0]["image"]
    python = re.search(r"-python([\d.]+)", image_of_fetch)
    views = [mount for mount in program["volumeMounts"] if mount.get("subPathExpr", "").startswith("views/")]
    recipe = Recipe(
        command=[],
        image=program["image"],
        python=python[1] if python else "",
        secrets=serving.options.get("secrets", []),
        data={mount["mountPath"]: "" for mount in views} | mounted_folders(program),
        tags={"mlops.command": annotations[SERVES]},
    )
    # After a renewal the init container has a later image of the platform than the program.
    has_platform_image = program["image"] == image_of_fetch or uses_python_of_the_platform(program)
    return Version(
        id=version_of(template),
        stored=annotations[STORED],
        serving=serving,
        recipe=recipe,
        settings=session.settings,
        gpus=Gpus(),
        has_other_image=not has_platform_image,
    )


def _serving(session: Session, deployment: Json) -> Serving:
    template = deployment["spec"]["template"]
    name = template["metadata"]["labels"][ENDPOINT]
    options = _options(session, deployment)
    values: Json = {**ENDPOINT_DEFAULTS, **options}
    told = {"port": values.get("port", MODEL_PORT), "health": values.get("health", ""), "keys": not values["public"]}
    for container in template["spec"]["containers"]:
        if container["name"] == "helper":
            told = json.loads(container["command"][-1])
    return Serving(
        name=name,
        person=template["metadata"]["annotations"][PERSON],
        program=_program_of(template, options),
        port=told["port"],
        health=told["health"],
        is_public=not told["keys"],
        is_sticky=bool(values.get("sticky")),
        replicas=values["replicas"],
        max_replicas=values.get("max_replicas") or values["replicas"] * (1 if values.get("gpus") else 2),
        trial=0,
        start_timeout=seconds_of(values["start_timeout"], "--start-timeout"),
        hang_timeout=seconds_of(values["hang_timeout"], "--hang-timeout"),
        replaces=False,
        allows_slower=False,
        options=options,
        recording=recording_of(options),
        sleep_after=sleep_after(template),
        has_engine_metrics=told.get("has_engine_metrics", False),
    )


def _options(session: Session, deployment: Json) -> Json:
    """Raises InfraError if those that only its run has cannot be read: a later `--keep` would take a part for all."""
    earlier = Earlier(session, deployment)
    if not earlier.is_complete:
        try:
            earlier.kept(EndpointOptions(), Options(), is_model=False)
        except InfraError as error:
            remedy = "Try again. If its run is deleted, run `mlops stop NAME --keep-keys`, and release it again."
            raise InfraError(error.brief, details=error.details, remedy=remedy) from None
    return earlier.values


def _program_of(template: Json, options: Json) -> Program:
    serves = template["metadata"]["annotations"][SERVES]
    if serves.startswith("models:") and not _has_first_model_server(template):
        return "model"
    if is_language_model([serves]):
        return "engine"
    return "grpc" if options.get("grpc") else "http"


def _keep_program(old: Json, new: Json) -> None:
    new.update({key: old[key] for key in _OF_THE_VERSION})
    _, new["command"] = names_and_command(old)
    # With another policy, the tag of a version without a digest might be pulled again.
    new["imagePullPolicy"] = old.get("imagePullPolicy", "IfNotPresent")
    new["env"] = _merged(new["env"], old["env"], "name")
    mounts = [mount for mount in old["volumeMounts"] if mount["name"] != "programs"]
    new["volumeMounts"] = _merged(mounts, new["volumeMounts"], "mountPath")


def _masked_names(session: Session, old: Json, version: Version) -> Collection[str]:
    """Returns the variables that a program's log masks from now on."""
    names, _ = names_and_command(old)
    if names:
        return names
    recipe = replace(version.recipe, env=version.serving.options.get("env", {}))
    return secret_names(with_credentials_tag(session, recipe))


def _keep_lenient_inputs(server: Json, version: Version, say: Callable[[str], None]) -> None:
    """Its callers may rely on MLflow's conversions. Later renewals keep the variable."""
    server["env"] = _merged(server["env"], [{"name": LENIENT_INPUTS, "value": "1"}], "name")
    name = version.serving.name
    again = f"mlops serve {version.recipe.tags['mlops.command']} --name {name} --keep --allow-repeat {version.id}"
    say(f'{name} keeps its answers, so it still reads 3.7 as 3 and "false" as true. A new version does not: {again}')


def _has_first_model_server(template: Json) -> bool:
    if has_helper(template):
        return any(volume["name"] == _FIRST_PROGRAMS for volume in template["spec"]["volumes"])
    return bool(template["metadata"]["annotations"][SERVES].startswith("models:"))


def _keep_first_model_server(old: Json, spec: Json) -> None:
    if has_helper(old):
        return  # An earlier renewal has added the volume.
    volume = next(volume for volume in old["spec"]["volumes"] if volume["name"] == "programs")
    spec["volumes"].append(volume | {"name": _FIRST_PROGRAMS})
    spec["containers"][0]["volumeMounts"].append({"name": _FIRST_PROGRAMS, "mountPath": "/etc/mlops/mlops_pod"})


def _merged(first: list[Json], second: list[Json], key: str) -> list[Json]:
    """Returns the items of both lists. Of two with the same key, that of the second counts."""
    return list({item.get(key): item for item in (*first, *second)}.values())


def _digest_of(session: Session, path: str) -> str:
    with TemporaryDirectory() as folder:
        archive = Path(folder, "version.tar.gz")
        session.tracking.download(path, archive)
        return digest_of_file(archive)
