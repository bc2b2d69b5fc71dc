"""For `backup drill`: loads the database of the newest ML backup, and looks for the files of its models."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from urllib.parse import unquote, urlsplit

from mlops_infra.addons.ml.archives import lost_endpoints
from mlops_infra.addons.ml.dump import DUMP
from mlops_infra.addons.ml.needs import all_needs, unmet_needs
from mlops_infra.addons.ml.shared import NAMESPACE
from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.app.platform import Platform
from mlops_infra.app.volumes.restic import Restic, Snapshot, raise_failure
from mlops_infra.core.left_out import LeftOut
from mlops_infra.kube.objects import Object
from mlops_infra.phases.addon.objects import NAME_LABEL
from mlops_infra.pod.contract.store_needs import Need

__all__ = ["MlDrill", "drill_ml", "missing_models"]

_FAILED = "The backup of the ML stores cannot be tried"


@dataclass(frozen=True, slots=True)
class MlDrill:
    """`snapshot` is None without a backup. `runs` is None if it has no database. `models` counts the logged models and
    versions whose files were looked for, and `missing` names those that have none. `is_finished`: whether the dump has
    run to its end, so that it can be loaded."""

    snapshot: Snapshot | None = None
    is_finished: bool = False
    runs: int | None = None
    models: int = 0
    missing: tuple[str, ...] = ()
    left_out: LeftOut = field(default_factory=LeftOut)
    lost_endpoints: tuple[str, ...] = ()
    """The endpoints whose archives it lacks although they are older."""
    later_endpoints: tuple[str, ...] = ()
    """Those that were released after it."""
    unmet: tuple[Need, ...] = ()
    """The schedules and unfinished runs whose files it lacks. They may be younger than it."""

    @property
    def is_complete(self) -> bool:
        return self.is_finished and not self.left_out.count

    @property
    def ok(self) -> bool:
        return self.is_complete and not self.missing and not self.lost_endpoints


def drill_ml(platform: Platform) -> MlDrill:
    """A temporary PostgreSQL runs in the pod of the dump. Raises InfraError, also if the database cannot be loaded."""
    restic, ml = Restic(platform), platform.cluster.ml
    listed = restic.snapshots()
    raise_failure(listed.failures, _FAILED)
    if (snapshot := listed.newest().get(f"{NAMESPACE}/{DUMP}")) is None:
        return MlDrill()
    admin = StoreAdmin(platform, _FAILED, "mlops-infra doctor")
    pod = next((one for one in map(Object, admin.items("pods", "-l", f"{NAME_LABEL}={DUMP}")) if one.is_ready), None)
    if pod is None:
        raise admin.error(f"the pod of {NAMESPACE}/{DUMP} is not ready")
    root = f"/{PurePosixPath(snapshot.path).name}"

    def ask(command: str, path: str, *more: str) -> list[str]:
        lines = restic.run(pod.spec["nodeName"], command, snapshot.place, snapshot.id, f"{root}{path}", *more)
        raise_failure(lines, _FAILED)
        return [line.text.removeprefix(root) for line in lines if line.word == "said"]

    top, left_out = ask("files", ""), restic.left_out(snapshot, pod.spec["nodeName"])
    if "/saved" not in top or not (ml.has_database and ml.tracking):
        return MlDrill(snapshot, "/saved" in top, left_out=left_out)
    container = pod.status["containerStatuses"][0]["containerID"].rpartition("/")[2]
    runs, *models = ask("feed", "/database", container, "sh /etc/dump/dump.sh drill") or [""]
    if not runs.isdigit():
        raise admin.error("the temporary database has not answered")
    if not ml.has_object_store:
        return MlDrill(snapshot, is_finished=True, runs=int(runs), left_out=left_out)
    files = [path.removeprefix("/objects/mlflow") for path in ask("files", "/objects/mlflow", "--recursive")]
    needs = all_needs(admin)
    present = {path.lstrip("/") for path in files}
    lacking = lost_endpoints(platform.cluster, needs, present)
    saved = f"{snapshot.time:%Y-%m-%dT%H:%M:%SZ}"
    return MlDrill(
        snapshot,
        is_finished=True,
        runs=int(runs),
        models=len(models),
        missing=missing_models(models, files),
        left_out=left_out,
        lost_endpoints=tuple(lost.name for lost in lacking if lost.served.changed < saved),
        later_endpoints=tuple(lost.name for lost in lacking if lost.served.changed >= saved),
        unmet=unmet_needs(platform.cluster, needs, present),
    )


def missing_models(models: Iterable[str], files: Iterable[str]) -> tuple[str, ...]:
    """`models`: lines with the URI of a model's files, and its name. `files`: the paths in MLflow's bucket."""
    folders = {parent for path in map(PurePosixPath, files) for parent in path.parents}
    places = (line.partition(" ")[::2] for line in models)
    return tuple(name for uri, name in places if PurePosixPath(unquote(urlsplit(uri).path)) not in folders)
