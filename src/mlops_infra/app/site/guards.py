"""What `up` does not take from a platform unasked: a newer cluster.yaml, secrets, backup recipients, versions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from mlops_infra import __version__
from mlops_infra.app.scope import Request
from mlops_infra.app.site.backup_keys import key_path
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import NEW_KEY, RECORDED, Generated, secret_sources
from mlops_infra.app.site.record import Record
from mlops_infra.app.site.recorded_values import recorded_values, unknown_values
from mlops_infra.app.site.secrets import resolve
from mlops_infra.core import API, Phase, Plan
from mlops_infra.engine.manifest import read_manifest
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import UsageError
from mlops_infra.migrations.new_defaults import arriving_defaults
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.record import FORMAT
from mlops_infra.phases.running_versions import CONTAINERD, WORKLOADS, installed_containerd, running_versions
from mlops_infra.phases.user_pods import POLICY
from mlops_infra.resources import ApiObjects, Packages, parts_of
from mlops_infra.resources.api_objects import probe_of

__all__ = [
    "downgrade_findings",
    "format_findings",
    "recipient_findings",
    "secret_findings",
    "unknown_secrets",
    "unread_record_findings",
    "value_findings",
]


def format_findings(written: int) -> Iterator[PreflightFinding]:
    """Refuses a platform that a later release has changed. No option allows it."""
    if written > FORMAT:
        yield PreflightFinding(
            "",
            "refuse",
            f"a later release of mlops-infra has changed this platform, and this one is {__version__}",
            f"It has format {written}. This release knows format {FORMAT}, and could undo its work.",
            "upgrade mlops-infra on this machine; the steps: mlops-infra docs upgrade-the-tool",
        )


def unread_record_findings(record: Record) -> Iterator[PreflightFinding]:
    """Refuses to go on without the record, which shows a stale cluster.yaml and a later release."""
    for name in record.unread:
        brief = "the record of the platform in /var/lib/mlops-infra could not be read"
        yield PreflightFinding(name, "refuse", brief, "", "Run again. To see which file it is: mlops-infra plan")


def value_findings(
    context: SiteContext, request: Request, record: Record, seen: Observation
) -> Iterator[PreflightFinding]:
    """Refuses a platform whose values a failed read hides. Otherwise it names the defaults that arrive."""
    is_unknown = request.running is None and recorded_values(context, record) is None
    if (
        is_unknown
        and not record.unread
        and (record.has_damaged_values or record.members or _is_out_of_reach(record, seen))
    ):
        yield unknown_values(record)
    elif record.members or record.config:
        has_policy = seen.api.value(POLICY) is not None
        for line in arriving_defaults(context.cluster, context.document, context.running, confines_pods=has_policy):
            yield PreflightFinding("", "note", line)


def unknown_secrets(record: Record, generated: Generated, seen: Observation) -> PreflightFinding | None:
    """Refuses new secrets where a master that cannot be asked may have the ones in use."""
    if not generated.new or not _is_out_of_reach(record, seen):
        return None
    return PreflightFinding(
        "",
        "refuse",
        f"this workstation lacks {', '.join(generated.new)}, and cannot read them from {', '.join(record.silent)}",
        "The masters keep them in /var/lib/mlops-infra/secrets.json. New ones would replace those in use.",
        "`mlops-infra hosts ping`; or copy .mlops-infra/site/ from another workstation, without backup-key.txt",
    )


def secret_findings(
    context: SiteContext, record: Record, generated: Generated, seen: Observation
) -> Iterator[PreflightFinding]:
    """Names the secrets that get a new value: plans show no contents."""
    if refusal := unknown_secrets(record, generated, seen):
        yield refusal
    elif _is_out_of_reach(record, seen):
        brief = f"{', '.join(record.silent)} cannot be asked: this workstation's secrets are used, and may be outdated"
        yield PreflightFinding("", "warn", brief)
    elif record.config and (names := [name for name in generated.new if name != NEW_KEY]):
        yield PreflightFinding("", "note", f"newly generated: {', '.join(names)}")
    if NEW_KEY in generated.new and not refusal and not context.cluster.backup.recipients:
        brief = f"`up` creates the only key that opens the backups: {key_path(context.site)}"
        yield PreflightFinding("", "warn", brief, "", "keep a copy: mlops-infra backup key export FILE")
    for name, source in secret_sources(context.cluster).items():
        if name in RECORDED and not source.generate:
            given = resolve(source, name, context.site)
            if record.secrets.get(name, given) != given:
                where = source.file or (f"${source.env}" if source.env else context.site.config.name)
                yield PreflightFinding("", "warn", f"the secret {name} changes: {where} has another than the masters")


def recipient_findings(
    cluster: Cluster, record: Record, generated: Generated, dropped: Sequence[str]
) -> Iterator[PreflightFinding]:
    """Raises UsageError for a key in `dropped` that cluster.yaml names."""
    named = cluster.backup.recipients
    for key in dropped:
        if key in named:
            raise UsageError(f"--drop-recipient: `backup.recipients` names {key}", remedy="Remove it there too.")
    for key in dict.fromkeys(filter(None, (record.recipient, *record.others))):
        if key in dropped:
            successor = f"; {generated.recipient} takes its place" if key == record.recipient else ""
            yield PreflightFinding("", "warn", f"new backups no longer open with the key of {key}{successor}")
        elif key in record.others and key not in named and key == generated.recipient:
            brief = f"{key} stays a recipient: it is the platform's own key"
            yield PreflightFinding("", "warn", brief, "", f"to drop it: mlops-infra up --drop-recipient {key}")
        elif key in record.others and key not in named:
            yield PreflightFinding(
                "",
                "refuse",
                f"new backups would no longer open with the key of {key}",
                "The masters encrypt backups for it, and `backup.recipients` in cluster.yaml lacks it.",
                f"add it there, or: mlops-infra up --drop-recipient {key}",
            )


def downgrade_findings(
    cluster: Cluster, request: Request, phases: Sequence[Phase], plan: Plan, seen: Observation
) -> Iterator[PreflightFinding]:
    """For containerd and the add-ons, where the plan would install an older version than the one that runs."""
    for name, running in dict(_changed_versions(cluster, phases, plan, seen)).items():
        wanted, option = getattr(cluster.versions, name), name.replace("_", "-")
        brief = f"{option} would be downgraded from {running} to {wanted}"
        if {name, option} & {*request.allow_downgrade}:
            yield PreflightFinding("", "warn", brief)
        else:
            remedy = (
                f'set `versions.{name}: "{running}"` in cluster.yaml, or: mlops-infra up --allow-downgrade {option}'
            )
            yield PreflightFinding("", "refuse", brief, "An older version may not read what the newer stored.", remedy)


def _is_out_of_reach(record: Record, seen: Observation) -> bool:
    """Whether the platform exists, and only masters that cannot be asked may have its secrets."""
    is_built = bool(record.members) or any(read_manifest(facts) for facts in seen.facts.values())
    return is_built and bool(record.silent) and not record.secrets


def _changed_versions(
    cluster: Cluster, phases: Sequence[Phase], plan: Plan, seen: Observation
) -> Iterator[tuple[str, str]]:
    """The components that the plan changes and that are newer than cluster.yaml wants, with their version."""
    changed = {(step.id, change.resource) for step in plan.steps for change in step.changes}
    running = running_versions(seen.api) if changed else {}
    for step in (step for phase in phases for step in phase.steps):
        for part in (part for one in step.resources if (step.id, one.id) in changed for part in parts_of(one)):
            found: list[tuple[str, str]] = []
            if isinstance(part, Packages) and step.host != API and part.packages.get(CONTAINERD.name):
                found = [("containerd", version) for version in installed_containerd([seen.of(step.host)])]
            elif isinstance(part, ApiObjects):
                applied = set(map(probe_of, part.manifests))
                found = [(name, running[name]) for name in running if WORKLOADS.get(name) in applied]
            yield from ((name, now) for name, now in found if is_older(getattr(cluster.versions, name), now))
