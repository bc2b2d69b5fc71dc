"""The `volumes` phase: restic on every node, and a timer that backs up its local-path volumes."""

from __future__ import annotations

import json
from collections.abc import Mapping
from fnmatch import fnmatchcase

from mlops_infra.core import API, FailurePolicy, Phase, Resource, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.operations.copy_commands import folder_guard
from mlops_infra.phases.addon.capabilities import data_of
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.backup import assignments, backup_timer, bucket_url, known_host, window_of
from mlops_infra.phases.context import TEXTFILES, BackupInputs, PhaseContext
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.phases.outbound import outbound_proxy
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.render import render
from mlops_infra.render.environment import render_objects
from mlops_infra.resources import ApiObjects, Directory, File, Packages, daemon_reload

__all__ = [
    "DECLARING",
    "LEFT_OUT",
    "METRICS",
    "SINCE",
    "UNIT",
    "is_selected",
    "restic_phase",
    "volume_script",
    "volume_settings",
    "volumes_phase",
]

UNIT = "mlops-infra-volumes"
METRICS = f"{TEXTFILES}/backup-volumes.prom"
SINCE = f"{TEXTFILES}/backup-volumes-enabled.prom"
"""The time of this file stands for the last backup until there is one."""
LEFT_OUT = tuple(claim for addon in addons() for claim in addon.unsaved_claims)
"""The claims of metrics and logs."""
_SCRIPT, _SETTINGS = f"/usr/local/lib/mlops-infra/{UNIT}", "/etc/mlops-infra/volumes"
_HOOKS = (
    "{{range .items}}{{$pod := .metadata}}{{if $pod.annotations}}"
    '{{if index $pod.annotations "mlops-infra.io/before-backup"}}{{range .spec.volumes}}{{with .persistentVolumeClaim}}'
    '{{$pod.namespace}}/{{.claimName}} {{$pod.name}}{{"\\n"}}{{end}}{{end}}{{end}}{{end}}{{end}}'
)
"""A line with claim and pod for each pod that has a command to run before a backup."""
DECLARING = (
    "pods,deployments.apps,statefulsets.apps",
    "-o",
    'go-template={{range .items}}{{$it := .}}{{$pod := .}}{{if ne .kind "Pod"}}{{$pod = .spec.template}}{{end}}'
    '{{if not (eq (print .status.phase) "Succeeded" "Failed")}}{{with $pod.metadata.annotations}}'
    '{{if index . "mlops-infra.io/before-backup"}}{{$at := $it.metadata}}'
    "{{range $pod.spec.volumes}}{{with .persistentVolumeClaim}}"
    '{{$at.namespace}}/{{.claimName}} {{$it.kind}}/{{$at.name}}{{"\\n"}}{{end}}{{end}}'
    "{{range $it.spec.volumeClaimTemplates}}{{$at.namespace}}/{{.metadata.name}}-{{$at.name}}- "
    '{{$it.kind}}/{{$at.name}} {{$it.spec.replicas}}{{"\\n"}}{{end}}{{end}}{{end}}{{end}}{{end}}',
)
"""Arguments of `kubectl get` for a line with claim and owner for each pod or workload with such a command, whether it
runs or not. A StatefulSet's line has the beginning of the names of its claims, and its number of pods."""


def restic_phase(cluster: Cluster, _: PhaseContext) -> Phase:
    """A phase of its own, because a restore needs it on bare hosts."""
    packages = {"restic": None} | ({"openssh-client": None} if any(p.ssh for p in cluster.backup.copies) else {})
    resources = {host.name: (Packages("restic", packages),) for host in cluster.nodes if cluster.backup.saves_volumes}
    return phase_on_hosts("restic", "restic", resources, needs="runtime")


def volumes_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Without a schedule no node keeps the password or a key. When disabled, the repositories stay."""
    is_on = cluster.backup.saves_volumes
    objects = render_objects("backup/volume-role.yaml.j2", name=UNIT, cluster=cluster) if is_on else ()
    allowed = ApiObjects("Permission of nodes to list volumes", tuple(objects), inventory="volumes")
    steps = [Step("volumes", API, (allowed,), needs=frozenset({StepId("control-plane", seed_of(cluster, context))}))]
    for name in (host.name for host in cluster.nodes if is_on):
        resources = _resources(cluster, name, context.backup)
        steps.append(Step("volumes", name, resources, needs=frozenset({StepId("restic", name)})))
    return Phase("volumes", "Backups of volumes", tuple(steps), FailurePolicy(1.0))


def is_selected(cluster: Cluster, claim: str, labels: Mapping[str, str]) -> bool:
    """Whether backups must have this claim. The timers have no Python, so their script has the same rule."""
    wanted, data = cluster.backup.volumes, data_of(cluster)
    if any(fnmatchcase(claim, pattern) for one in data for pattern in one.saved):
        return True
    if any(fnmatchcase(claim, pattern) for one in data for pattern in one.left_out):
        return False
    if not wanted.claims and not wanted.labels:
        return claim not in LEFT_OUT
    has_labels = bool(wanted.labels) and wanted.labels.items() <= labels.items()
    return has_labels or any(fnmatchcase(claim, pattern) for pattern in wanted.claims)


def volume_script(cluster: Cluster, node: str) -> str:
    """The first node for pods creates the repositories, and removes old snapshots."""
    settings = cluster.backup
    return render(
        "backup/volume-tool.sh.j2",
        node=node, keep=settings.keep, volumes=cluster.storage.path, storage_class=LOCAL_PATH, metrics=METRICS,
        places=[place.name for place in settings.copies], hooks=_HOOKS, declaring=DECLARING, left_out=LEFT_OUT,
        claims=settings.volumes.claims, always=[claim for data in data_of(cluster) for claim in data.saved],
        never=[claim for data in data_of(cluster) for claim in data.left_out],
        labels=[f"{json.dumps(key)}:{json.dumps(value)}" for key, value in settings.volumes.labels.items()],
        is_keeper=node == (cluster.pod_nodes or cluster.nodes)[0].name, window=window_of(settings.schedule.delay),
    )  # fmt: skip


def volume_settings(cluster: Cluster, given: BackupInputs) -> dict[str, str]:
    """The files of the script's directory, by path. They contain the password and the keys of all destinations."""
    files, repository = {"password": given.volumes_password.reveal()}, f"volumes-{cluster.name}"
    for place in cluster.backup.copies:
        made = {"ca.crt": ca} if (ca := given.texts.get(f"{place.name}/ca")) else {}
        if ssh := place.ssh:
            made = {
                "key": given.secrets[f"{place.name}/identity"].reveal().rstrip("\n") + "\n",
                "known_hosts": known_host(ssh),
            }
            # The host in this name is not used: `sftp.command` connects.
            made["settings"] = assignments(
                RESTIC_REPOSITORY=f"sftp:{place.name}:{ssh.directory.rstrip('/')}/{repository}",
                address=ssh.address, port=str(ssh.port), user=ssh.user,
            )  # fmt: skip
        elif folder := place.folder:
            guard = folder_guard(folder.path, cluster.storage.path)
            made["settings"] = assignments(RESTIC_REPOSITORY=f"{folder.path.rstrip('/')}/{repository}", guard=guard)
        elif s3 := place.s3:
            access, secret = (given.secrets[f"{place.name}/{word}-key"].reveal() for word in ("access", "secret"))
            made["settings"] = assignments(
                RESTIC_REPOSITORY=f"s3:{bucket_url(s3)}/{s3.prefix}{repository}", AWS_DEFAULT_REGION=s3.region,
                AWS_ACCESS_KEY_ID=access, AWS_SECRET_ACCESS_KEY=secret,
            )  # fmt: skip
            if proxy := outbound_proxy(cluster, bucket_url(s3)):
                # Commands that come over SSH have no_proxy=* in their environment.
                made["settings"] += assignments(HTTP_PROXY=proxy, HTTPS_PROXY=proxy, NO_PROXY="", no_proxy="")
        files |= {f"places/{place.name}/{name}": text for name, text in made.items()}
    return files


def _resources(cluster: Cluster, node: str, given: BackupInputs) -> tuple[Resource, ...]:
    metrics = (Directory(TEXTFILES, mode=0o755), File(SINCE, "mlops_infra_volume_backup_enabled 1\n"))
    if not cluster.backup.schedule.enabled:
        return metrics
    service = render("backup/volume-tool.service.j2", script=_SCRIPT, settings=_SETTINGS)
    files = volume_settings(cluster, given)
    return (
        *metrics,
        *(File(f"{_SETTINGS}/{path}", text, mode=0o600, sensitive=True) for path, text in files.items()),
        File(_SCRIPT, volume_script(cluster, node), mode=0o755),
        File(f"/etc/systemd/system/{UNIT}.service", service, notifies=(daemon_reload(),)),
        *backup_timer(cluster, UNIT),
    )
