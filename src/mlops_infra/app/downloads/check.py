"""Asks hosts whether they can get all that a change needs. Without needs no host is asked."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import cached_property, partial

from mlops_infra.app.downloads.containerd import other_containerd
from mlops_infra.app.downloads.images import image_findings
from mlops_infra.app.downloads.packages import Offer, package_findings, read_offer
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.core import Facts, Phase, Plan, Secret
from mlops_infra.engine.connect import Connections, in_threads
from mlops_infra.engine.observation import Observation
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.needs import ImageNeed, Needs, companion_needs, needs_of_plan
from mlops_infra.transport import Transport

__all__ = ["Downloads", "check_plan"]

_DEADLINE = 180.0
"""Seconds for one script. What a host has not answered by then is a warning."""


def check_plan(
    context: SiteContext,
    transport: Transport,
    phases: Collection[Phase],
    plan: Plan,
    seen: Observation,
    *,
    is_fixed: bool,
) -> tuple[tuple[PreflightFinding, ...], str]:
    """The findings about what a plan downloads. Or none and, unless its versions are fixed, another version of
    containerd, for which the plan has to be made again."""
    needs = needs_of_plan(context.cluster, phases, plan, seen.facts, seen.api)
    with closing(Downloads(context, transport, seen.facts)) as downloads:
        offers = downloads.offers(needs)
        containerd = "" if is_fixed else other_containerd(context, offers, seen)
        if containerd:
            return (), containerd
        return (*downloads.findings([(needs, offers)]), *downloads.store_findings(plan)), ""


class Downloads:
    """The preflight of downloads for one observation; close it after use. `facts`: of the hosts that responded."""

    def __init__(self, context: SiteContext, transport: Transport, facts: Mapping[str, Facts]) -> None:
        self._context, self._facts = context, facts
        self._connections = Connections(transport, targets_of(context), lambda _: None)

    def offers(self, needs: Needs) -> tuple[Offer, ...]:
        """What the repositories have; the first host of each need asks."""
        by_host = {need.hosts[0]: need for need in needs.packages}
        logins = self._logins if by_host else {}
        unknown = needs.masters if companion_needs(needs) is None else ()
        lister = next((name for name in by_host if name in unknown), None)

        def read(host: str) -> Offer:
            kubeadm = needs.cluster.versions.kubernetes if host == lister else ""
            return read_offer(needs.cluster, by_host[host], logins, partial(self._run, host), kubeadm)

        return tuple(in_threads(read, by_host))

    def findings(self, stages: Sequence[tuple[Needs, Sequence[Offer]]]) -> tuple[PreflightFinding, ...]:
        """What cannot be had, or may not. `stages`: each state that the platform passes, with its `offers`."""
        is_lab = self._context.site.lab
        found = [
            f
            for needs, offers in stages
            for offer in offers
            for f in package_findings(needs.cluster, offer, is_lab=is_lab)
        ]
        images: list[ImageNeed] = []
        for needs, offers in stages:
            companions = companion_needs(needs, (image for offer in offers for image in offer.images))
            images += (*needs.images, *(companions or ()))
            if companions is None and not any(offer.lacking for offer in offers):
                version = needs.cluster.versions.kubernetes
                brief = f"the images of etcd and CoreDNS were not looked up: kubeadm {version} did not name them"
                found.append(PreflightFinding("", "note", brief))
        asked = [need for need in map(self._responding, dict.fromkeys(images)) if need.hosts]
        if asked:
            found += image_findings(self._context.cluster, asked, self._logins, self._run, is_lab=is_lab)
        return tuple(dict.fromkeys(found))

    def store_findings(self, plan: Plan) -> tuple[PreflightFinding, ...]:
        """Whether a node can log in to the site's own stores, if the plan changes the services that use them."""
        cluster = self._context.cluster
        node = next((one.name for one in cluster.pod_nodes if one.name in self._facts), None)
        if node is None:
            return ()
        changed = {step.id.phase for step in plan.steps if step.changes}
        return tuple(
            one
            for addon in having(GuardsPlans, cluster)
            if addon.name in changed
            for one in addon.findings_from(
                node, self._context, lambda *to: self._connections.session(node).forward(*to)
            )
        )

    def close(self) -> None:
        self._connections.close()

    @cached_property
    def _logins(self) -> Mapping[str, Secret]:
        return phase_context(self._context).mirror_logins

    def _responding(self, need: ImageNeed) -> ImageNeed:
        return replace(need, hosts=tuple(name for name in need.hosts if name in self._facts))

    def _run(self, host: str, script: str) -> str:
        # On stdin, because it contains logins; as a function, so that no program in it reads the rest of its text.
        text = f"main() {{\n{script}}}\nmain </dev/null\n"
        reply = self._connections.session(host).exchange("sh -s", text.encode(), deadline=_DEADLINE)
        return reply.stdout.decode(errors="replace")
