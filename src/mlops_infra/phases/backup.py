"""The `backup` phase: a timer on every master that backs the platform up without the workstation."""

from __future__ import annotations

import json
from shlex import quote
from urllib.parse import quote as url_quote

from mlops_infra.common.durations import parse_duration
from mlops_infra.core import Handler, Phase, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.backup import CopyDestination, S3Destination, SshDestination
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.copy_commands import COMMIT, LIST, PUT, REMOVE, REVOKED, folder_guard
from mlops_infra.operations.etcd_snapshot import snapshot_script
from mlops_infra.phases.context import TEXTFILES, BackupInputs, PhaseContext
from mlops_infra.phases.outbound import outbound_proxy
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.phases.units import no_timer, running_timer
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.keys import KEY_ID, WITHDRAWN
from mlops_infra.render import render
from mlops_infra.resources import Directory, File, Missing, Packages, UnitState, daemon_reload

__all__ = [
    "DIRECTORY",
    "DUMP_RECIPIENTS",
    "DUMP_SCRIPT",
    "RECIPIENTS",
    "SCRIPT",
    "UNIT",
    "assignments",
    "backup_phase",
    "backup_timer",
    "bucket_url",
    "known_host",
    "scheduled_script",
    "ssh_settings",
    "window_of",
    "withdrawn_keys_script",
]

NAME = "backup"
UNIT = "mlops-infra-backup"
SCRIPT = f"/usr/local/lib/mlops-infra/{UNIT}"
DIRECTORY = "/var/lib/mlops-infra/backups"
_SETTINGS = "/etc/mlops-infra/backup"
RECIPIENTS = f"{_SETTINGS}/recipients"
DUMP_RECIPIENTS = "/etc/mlops-infra/ml-dumps/recipients"
"""The same public keys for the dumps of the ML database, which need no schedule."""
DUMP_SCRIPT = "/usr/local/lib/mlops-infra/mlops-infra-ml-dump"
_SERVICE = f"/etc/systemd/system/{UNIT}.service"
_KEYS_UNIT = "mlops-infra-withdrawn-keys"
_KEYS_SCRIPT = f"/usr/local/lib/mlops-infra/{_KEYS_UNIT}"
_SLACK = 120
"""Seconds that a master's clock, and its view of the other masters' backups, may be late."""
_WITHOUT_ETCDUTL = ("1.34.0", "1.34.1", "1.34.2")
"""Releases before 1.34.3, whose image of etcd 3.6 is known to have etcdutl. The script looks at the image itself."""


def backup_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """On masters only. When disabled, timer and keys are removed; existing bundles stay."""
    resources = {host.name: _resources(cluster, host, context.backup) for host in cluster.hosts.masters}
    return phase_on_hosts(NAME, "Scheduled backups", resources, needs="control-plane", tolerated_share=0.5)


def _resources(cluster: Cluster, host: Host, given: BackupInputs) -> tuple[Resource, ...]:
    settings = cluster.backup
    if not settings.schedule.enabled:
        return _gone()
    packages = {"age": None}
    packages |= {"openssh-client": None} if any(p.ssh for p in settings.copies) else {}
    packages |= {"curl": None} if any(p.s3 for p in settings.copies) else {}
    snapshot = snapshot_script(
        node=host.name, address=host.node_address, cluster=cluster.name, tool="mlops-infra, on a master",
        borrows_etcdutl=cluster.versions.kubernetes in _WITHOUT_ETCDUTL,
    )  # fmt: skip
    window, has_s3 = window_of(settings.schedule.delay), any(p.s3 for p in settings.copies)
    script = scheduled_script(
        host.name,
        cluster.name,
        window,
        settings.keep,
        settings.keep_days,
        has_s3=has_s3,
        by_age=settings.remove_by_age,
    )
    return (
        Packages("backup", packages),
        Directory(DIRECTORY, mode=0o700),
        Directory(_SETTINGS, mode=0o700),
        File(RECIPIENTS, "".join(f"{r}\n" for r in given.recipients), mode=0o644),
        File(f"{_SETTINGS}/snapshot.sh", snapshot, mode=0o600),
        File(f"{_SETTINGS}/site.tar", given.site, mode=0o600, sensitive=True),
        *(resource for place in settings.copies for resource in _place(cluster, place, given)),
        File(SCRIPT, script, mode=0o755),
        File(_SERVICE, render("backup/backup.service.j2", script=SCRIPT), notifies=(daemon_reload(),)),
        *backup_timer(cluster, UNIT),
        *_withdrawn_keys_timer(cluster),
    )


def _withdrawn_keys_timer(cluster: Cluster) -> tuple[Resource, ...]:
    """Users withdraw keys at the API, and cannot reach the destinations. So the masters tell the destinations."""
    if not (cluster.workbench.enabled and cluster.backup.copies):
        return ()
    service = render("backup/withdrawn-keys.service.j2", script=_KEYS_SCRIPT)
    return (
        File(_KEYS_SCRIPT, withdrawn_keys_script(has_s3=any(place.s3 for place in cluster.backup.copies)), mode=0o755),
        *running_timer(_KEYS_UNIT, service, render("backup/withdrawn-keys.timer.j2")),
    )


def withdrawn_keys_script(*, has_s3: bool) -> str:
    return render(
        "backup/withdrawn-keys.sh.j2",
        settings=_SETTINGS,
        state=f"{_SETTINGS}/noted-keys",
        label=ENDPOINT,
        output=f"jsonpath={{.items[*].metadata.annotations.{WITHDRAWN}}}",
        pattern=KEY_ID,
        suffix=REVOKED,
        has_s3=has_s3,
        put=PUT,
        commit=COMMIT,
        list=LIST,
        remove=REMOVE,
    )


def backup_timer(cluster: Cluster, unit: str) -> tuple[Resource, ...]:
    """The timer of `backup.schedule` for this service."""
    schedule, name = cluster.backup.schedule, f"{unit}.timer"
    text = render("backup/backup.timer.j2", calendar=schedule.calendar, delay=schedule.delay, of_volumes=unit != UNIT)
    restart = Handler(f"restart:{name}", f"systemctl restart {name}\n", order=60)
    return (
        File(
            f"/etc/systemd/system/{name}", text, check="grep -q '^OnCalendar=' {}", notifies=(daemon_reload(), restart)
        ),
        UnitState(name, enabled=True, active=True),
    )


def scheduled_script(
    node: str, cluster: str, window: int, keep: int, keep_days: int, *, has_s3: bool = True, by_age: bool = False
) -> str:
    """The script that the timer runs. A backup of another master in the last `window` seconds counts as this one."""
    return render(
        "backup/scheduled.sh.j2",
        settings=_SETTINGS, directory=DIRECTORY, metrics=TEXTFILES, node=node, cluster=cluster,
        window=window, keep=keep, keep_days=keep_days, has_s3=has_s3, by_age=by_age,
        put=PUT, commit=COMMIT, list=LIST, remove=REMOVE,
    )  # fmt: skip


def _place(cluster: Cluster, place: CopyDestination, given: BackupInputs) -> tuple[Resource, ...]:
    where = f"{_SETTINGS}/places/{place.name}"
    if place.ssh is not None:
        return _ssh(where, place.ssh, given.secrets[f"{place.name}/identity"].reveal())
    if place.s3 is not None:
        keys = [given.secrets[f"{place.name}/{word}"].reveal() for word in ("access-key", "secret-key")]
        proxy = outbound_proxy(cluster, bucket_url(place.s3))
        return _s3(where, place.s3, keys[0], keys[1], given.texts.get(f"{place.name}/ca"), proxy=proxy)
    if place.folder is not None:
        guard = folder_guard(place.folder.path, cluster.storage.path)
        settings = assignments(kind="folder", there=place.folder.path, guard=guard)
        return Directory(where, mode=0o700), File(f"{where}/settings", settings, mode=0o600)
    return ()


def _ssh(where: str, place: SshDestination, identity: str) -> tuple[Resource, ...]:
    return (
        Directory(where, mode=0o700),
        File(f"{where}/known_hosts", known_host(place), mode=0o600),
        File(f"{where}/key", identity if identity.endswith("\n") else identity + "\n", mode=0o600, sensitive=True),
        File(f"{where}/settings", ssh_settings(place), mode=0o600),
    )


def known_host(place: SshDestination) -> str:
    name = place.address if place.port == 22 else f"[{place.address}]:{place.port}"
    return f"{name} {place.host_key}\n"


def bucket_url(place: S3Destination) -> str:
    return f"{(place.endpoint or f'https://s3.{place.region}.amazonaws.com').rstrip('/')}/{place.bucket}"


def ssh_settings(place: SshDestination) -> str:
    """What `scheduled.sh.j2` reads of an SSH destination: assignments of sh."""
    return assignments(kind="ssh", address=place.address, port=str(place.port), user=place.user, there=place.directory)


def _s3(
    where: str, place: S3Destination, access: str, secret: str, ca: str | None, *, proxy: str
) -> tuple[Resource, ...]:
    bucket = bucket_url(place)
    # Escaped as curl(1) describes for `--config`: a line break would start another option.
    escaped = f"{access}:{secret}".translate({ord(c): f"\\{e}" for c, e in zip('\\"\n\r', '\\"nr', strict=True)})
    options = f'user = "{escaped}"\n' + (f'cacert = "{where}/ca.crt"\n' if ca else "")
    if proxy:
        # Commands that come over SSH have no_proxy=* in their environment.
        options += f'proxy = {json.dumps(proxy)}\nnoproxy = ""\n'
    return (
        Directory(where, mode=0o700),
        File(f"{where}/curl", options, mode=0o600, sensitive=True),
        *((File(f"{where}/ca.crt", ca),) if ca else ()),
        File(
            f"{where}/settings",
            assignments(
                kind="s3",
                region=place.region,
                bucket=bucket,
                url=f"{bucket}/{url_quote(place.prefix)}",
                prefix=url_quote(place.prefix, safe=""),
            ),
            mode=0o600,
        ),
    )


def assignments(**values: str) -> str:
    return "".join(f"{name}={quote(value)}\n" for name, value in values.items())


def _gone() -> tuple[Resource, ...]:
    keys = Handler("backup:keys", f"rm -rf {_SETTINGS}\n", order=6)
    return *no_timer(UNIT), Missing(SCRIPT, notifies=(keys,))


def window_of(delay: str) -> int:
    """Seconds in which the timers of two masters can start for the same backup."""
    seconds = int(delay) if delay.isdigit() else parse_duration(delay)
    return (seconds or 0) + _SLACK
