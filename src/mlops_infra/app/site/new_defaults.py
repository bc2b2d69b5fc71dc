"""Which values a platform runs with by its masters' record, and what a plan says about the keys that the file omits."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import VALUES, Record, ask_masters
from mlops_infra.app.site.running_values import earlier_values, note_values, noted_values, starting_values
from mlops_infra.app.site.ssh_targets import AskPassword, transport_of
from mlops_infra.core import Facts
from mlops_infra.model.defaults import ARRIVING
from mlops_infra.model.omitted import Values, is_omitted, value_of
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.user_pods import POLICY

__all__ = ["arriving_findings", "asked_if_unknown", "recorded_values", "trusts_masters", "unknown_values"]

_SHOWN_BY = {"access.confine_pods": POLICY}
"""Releases 0.4 and 0.5 gave this default to new platforms only, so that only its object tells who has it."""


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


def asked_if_unknown(context: SiteContext, ask: AskPassword | None = None) -> SiteContext:
    """Asks the masters for the values if this workstation has no note of them. For commands without a plan.

    Without their host keys it cannot, and the file is read as that of a new platform.
    """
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


def arriving_findings(context: SiteContext, api: Facts) -> Iterator[PreflightFinding]:
    """Names each default that a running platform gets now, with the key that declines it."""
    if not context.running:
        return
    cluster = context.cluster
    for one in ARRIVING:
        value = value_of(cluster, one.key)
        had_it = context.running.get(one.key, one.declined_by) != one.declined_by
        if one.key in _SHOWN_BY and api.value(_SHOWN_BY[one.key]) is not None:
            had_it = True
        is_default = value is None or is_omitted(context.document, one.key)
        if is_default and value != one.declined_by and not had_it and one.applies(cluster):
            setting = f"{one.key}: {json.dumps(one.declined_by)}"
            yield PreflightFinding("", "note", f"new default: {one.change} (to decline it, set `{setting}`)")
