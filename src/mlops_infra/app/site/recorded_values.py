"""Which values a platform runs with by its masters' record, for the keys that cluster.yaml omits."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.app.site.record import Record, ask_masters
from mlops_infra.app.site.running_values import note_values, noted_values, starting_values
from mlops_infra.app.site.ssh_targets import AskPassword, transport_of
from mlops_infra.migrations.unrecorded_values import earlier_values
from mlops_infra.model.omitted import Values
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.record_probes import VALUES

__all__ = ["open_running_site", "recorded_values", "trusts_masters", "unknown_values"]


def recorded_values(context: SiteContext, record: Record) -> Values | None:
    """Returns the values of the platform, which are empty for a new one. Returns None if a failed read hides them."""
    site = context.site
    if record.values is not None:
        return record.values
    if record.unread or record.has_damaged_values:
        return noted_values(site) or None
    own_file = site.config.read_text("utf-8-sig")
    if record.config:
        return earlier_values(record.config, own_file)
    if not record.members and not record.silent:
        return starting_values(site)
    if known := noted_values(site):
        return known
    if record.silent and not record.members:
        return None
    # The first `up` was interrupted before the record, or the cluster is about to be adopted. Today's defaults encrypt
    # from the start, and so a cluster without the key does not have them.
    if record.encrypts or context.cluster.is_adopted:
        return starting_values(site)
    earlier = earlier_values(own_file)
    as_new = context.with_running(starting_values(site)).cluster
    # A file that declines encryption leaves the question open, unless an earlier release has left its note here.
    is_open = not as_new.encrypts_secrets and not site.applied.exists()
    if is_open and as_new != context.with_running(earlier).cluster:
        return None
    return earlier


def trusts_masters(context: SiteContext) -> bool:
    """Whether this workstation has host keys, without which no master can be asked."""
    return context.site.known_hosts.exists() or any(master.ssh.host_key for master in context.cluster.hosts.masters)


def open_running_site(config: Path, ask: AskPassword | None = None, *, lab: bool = False) -> SiteContext:
    """Reads cluster.yaml for a command without a plan, and asks the masters for values that this workstation lacks.

    Without their host keys it cannot, and the file is read as that of a new platform.
    """
    context = open_site(config, lab)
    site = context.site
    if site.lab or not trusts_masters(context) or noted_values(site) is not None:
        return context
    with closing(transport_of(context, ask)) as transport:
        values = recorded_values(context, ask_masters(context, transport))
    if values is None:
        return context
    if values:
        note_values(site, values)
    return context.with_running(values)


def unknown_values(record: Record) -> PreflightFinding:
    """Refuses to give a running platform the defaults of a new one."""
    brief = "the platform's values for the keys that cluster.yaml omits are unknown"
    if record.has_damaged_values:
        remedy = "run `mlops-infra up` on a workstation that has done so before, or take that file from a backup"
        return PreflightFinding("", "refuse", brief, f"{VALUES.path} is damaged or unreadable on the masters.", remedy)
    if record.members:
        cause = "The first `up` ended before the masters had recorded them."
        return PreflightFinding("", "refuse", brief, cause, "run `mlops-infra up` on the workstation that began it")
    cause = f"They are in {VALUES.path}, which cannot be read from {', '.join(record.silent)}."
    return PreflightFinding("", "refuse", brief, cause, "mlops-infra hosts ping")
