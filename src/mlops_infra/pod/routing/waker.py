"""Puts idle endpoints to sleep, and wakes those that are wanted when that harms no run."""

from __future__ import annotations

import copy
from collections.abc import Callable, Container, Iterable
from dataclasses import replace

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api, unchanged_since
from mlops_infra.pod.common.web import RequestError, ignoring
from mlops_infra.pod.contract.endpoints import ENDPOINT, is_rolled_out, why_unscheduled
from mlops_infra.pod.contract.sleep import ROUTER_LABELS, WAKING, Waking, sleep_after, waking_of
from mlops_infra.pod.routing.guarantee import Guarantee
from mlops_infra.pod.routing.situation import OF_DEPLOYMENT, Situation, fewest_replicas, gpus_of
from mlops_infra.pod.serving.prefetch import prefer_only
from mlops_infra.pod.serving.replicas import why_broken
from mlops_infra.pod.serving.switching import annotating

SHORTEST_TURN = 30
"""The seconds for which an endpoint stays awake before it gives its GPUs to another."""
PATIENCE = 60
"""A wake that has got no room is given up when nobody has waited for it for so many seconds."""
_RECLAIM = 120
"""A team gets its guaranteed GPUs back within so many seconds."""
_NOTED_EVERY = 15
_STARTING = Waking(0, 0).reason


class Waker:
    """Whether an endpoint sleeps or wakes is in its Deployment. After a restart, all that are awake count as used.

    `idle_seconds` asks a replica for the time since its last use, which is 0 while it has an open request.
    """

    def __init__(self, api: Api, idle_seconds: Callable[[Json], float], say: Callable[[str], None]) -> None:
        self._api = api
        self._idle_seconds = idle_seconds
        self._say = say
        self._changed: dict[str, Json] = {}
        """By uid, the Deployments as its own patches have left them, which the watch may not have delivered yet."""
        self._awake_since: dict[str, float] = {}
        self._used: dict[str, float] = {}
        self._unplaced_since: dict[str, float] = {}
        self._slept_in_vain: dict[str, set[str]] = {}
        """By Deployment with a waiting replica, the endpoints whose sleep has not given it a place."""
        self._former_borrowers: dict[str, frozenset[str]] = {}
        """By endpoint, the Jobs that borrowed when another endpoint went to sleep for it. That changes nothing."""

    def with_own_changes(self, situation: Situation) -> Situation:
        deployments = dict(situation.deployments)
        for name, seen in situation.deployments.items():
            changed = self._changed.get(seen["metadata"]["uid"])
            if changed and changed["metadata"]["generation"] > seen["metadata"]["generation"]:
                deployments[name] = changed
            else:
                self._changed.pop(seen["metadata"]["uid"], None)
        return replace(situation, deployments=deployments)

    def look(self, situation: Situation, wanted: Container[str], now: float) -> None:
        """Does what is due. `wanted` are the endpoints for which requests wait. Raises RequestError."""

        def age(name: str) -> float:
            waking = waking_of(situation.routed[name])
            return waking.since if waking else now

        promised = 0
        for name in sorted(situation.routed, key=age):
            situation = self.with_own_changes(situation)
            # Somebody has changed it meanwhile, so the next look decides.
            with ignoring(422):
                promised += self._look_at(situation, name, name in wanted, promised, now)
                self._direct(self.with_own_changes(situation), name)
        with ignoring(422):
            self._make_room_for_replicas(self.with_own_changes(situation), now)

    def _look_at(self, situation: Situation, name: str, is_wanted: bool, promised: int, now: float) -> int:  # noqa: FBT001
        """Returns the GPUs that are being freed for this endpoint, and which a later one must not take."""
        deployment = situation.routed[name]
        waking = waking_of(deployment)
        may_sleep = sleep_after(deployment["spec"]["template"])
        if situation.ready_pods(deployment) or not may_sleep:
            if waking:
                self._note(deployment, None)
                self._say(f"{name} is awake after {now - waking.since:.1f} s")
            elif may_sleep:
                self._sleep_if_idle(situation, name, now)
            return 0
        self._awake_since.pop(name, None)
        if waking is None and (deployment["spec"]["replicas"] or not is_wanted):
            return 0
        waking = waking or Waking(now, now)
        if is_wanted and now - waking.wanted > _NOTED_EVERY:
            waking = replace(waking, wanted=now)
        pods = situation.pods_of(deployment)
        has_room = deployment["spec"]["replicas"] and any("nodeName" in pod["spec"] for pod in pods)
        if not has_room and now - waking.wanted > PATIENCE and name not in situation.released:
            self._sleep(situation, name, "nobody waits for it any more")
        elif not deployment["spec"]["replicas"]:
            return self._wake_if_harmless(situation, name, waking, promised, now)
        elif has_room and (why_broken(pods) or now - waking.since > deployment["spec"]["progressDeadlineSeconds"]):
            self._note(deployment, None)  # From now on it counts as down.
        else:
            obstacle = why_unscheduled(pods).partition(" preemption:")[0].rstrip(". ")
            self._note(deployment, replace(waking, reason=f"it waits for room: {obstacle}" if obstacle else _STARTING))
        return 0

    def _wake_if_harmless(self, situation: Situation, name: str, waking: Waking, promised: int, now: float) -> int:
        deployment = situation.routed[name]
        replicas = fewest_replicas(deployment)
        guarantee = self._guarantee_for(deployment)
        if guarantee:
            needed = replicas * guarantee.gpus_of(deployment["spec"]["template"])
            of_runs = guarantee.of_runs(situation, self._former_borrowers.get(name, ()))
            lacking = needed + promised + of_runs + guarantee.served(situation) - guarantee.gpus
            if lacking > 0 and not self._free(situation, guarantee.resource, lacking, name, now):
                holders = "guaranteed runs" if of_runs else "endpoints that are in use, or never sleep,"
                self._note(deployment, replace(waking, reason=f"it waits, because {holders} have the team's GPUs"))
                return 0
            if lacking > 0:
                self._former_borrowers[name] = guarantee.borrowers
            if lacking + guarantee.ending(situation) > 0:
                self._note(deployment, replace(waking, reason="another model is giving its GPUs back"))
                return needed
        self._former_borrowers.pop(name, None)
        # Its time to start begins now.
        started = annotating(WAKING, Waking(now, now).to_json())
        self._change(deployment, [{"op": "replace", "path": "/spec/replicas", "value": replicas}, started])
        self._say(f"waking {name}")
        return 0

    def _make_room_for_replicas(self, situation: Situation, now: float) -> None:
        """Frees GPUs for a replica that the quota or the scheduler keeps waiting, also for that of a release."""
        waiting = {}
        for name, deployment in situation.deployments.items():
            placed = [pod for pod in situation.pods_of(deployment) if "nodeName" in pod["spec"]]
            if gpus_of(deployment["spec"]["template"]) and len(placed) < deployment["spec"]["replicas"]:
                waiting[name] = deployment
        self._unplaced_since = {name: self._unplaced_since.get(name, now) for name in waiting}
        self._slept_in_vain = {name: self._slept_in_vain.get(name, set()) for name in waiting}
        replicas = [pod for pod in situation.pods if ENDPOINT in pod["metadata"].get("labels", {})]
        if any(gpus_of(pod) and situation.is_ending(pod) for pod in replicas):
            return
        for name, deployment in waiting.items():
            resource = next(iter(gpus_of(deployment["spec"]["template"])))
            guarantee = self._guarantee_for(deployment)
            lacking = guarantee.served(situation) - guarantee.gpus if guarantee else 0
            has_no_gpu = f"Insufficient {resource}" in why_unscheduled(situation.pods_of(deployment))
            if has_no_gpu and (not guarantee or now - self._unplaced_since[name] > _RECLAIM):
                lacking = max(lacking, 1)
            claimant = deployment["metadata"]["labels"][ENDPOINT]
            if slept := self._free(situation, resource, lacking, claimant, now, spared=self._slept_in_vain[name]):
                self._slept_in_vain[name].update(slept)
                return

    def _guarantee_for(self, deployment: Json) -> Guarantee | None:
        resources = gpus_of(deployment["spec"]["template"])
        return Guarantee.read(self._api, next(iter(resources))) if resources else None

    def _free(
        self, situation: Situation, resource: str, gpus: int, claimant: str, now: float, *, spared: Iterable[str] = ()
    ) -> list[str]:
        """Puts endpoints to sleep, the longest unused first, if together they have so many GPUs. Returns them."""
        chosen = []
        awake = (self._awake_since.keys() & situation.routed.keys()) - {claimant, *spared}
        for name in sorted(awake, key=lambda name: self._used[name]):
            deployment = situation.routed[name]
            held = sum(gpus_of(pod).get(resource, 0) for pod in situation.pods_of(deployment))
            has_had_its_turn = now - self._awake_since[name] >= SHORTEST_TURN
            if gpus > 0 and held and has_had_its_turn and self._idle(situation, name):
                chosen.append(name)
                gpus -= held
        if gpus > 0:
            return []
        for name in chosen:
            self._sleep(situation, name, f"{claimant} needs its GPUs")
        return chosen

    def _sleep_if_idle(self, situation: Situation, name: str, now: float) -> None:
        if name not in self._awake_since:
            self._awake_since[name] = now
            self._used[name] = now
        self._used[name] = max(self._used[name], now - self._idle(situation, name))
        if now - self._used[name] >= sleep_after(situation.routed[name]["spec"]["template"]):
            self._sleep(situation, name, "it is idle")

    def _idle(self, situation: Situation, name: str) -> float:
        """Returns the seconds since its last use. A release, a start and a replica that cannot be asked are uses."""
        deployment = situation.routed[name]
        if name in situation.released or not sleep_after(deployment["spec"]["template"]):
            return 0
        if not is_rolled_out(deployment):
            return 0
        try:
            return min(map(self._idle_seconds, situation.pods_of(deployment)), default=0)
        except RequestError:
            return 0

    def _sleep(self, situation: Situation, name: str, why: str) -> None:
        """A replica that ends answers for some seconds more, until the ingress controllers send all to the router."""
        deployment = situation.routed[name]
        template = copy.deepcopy(deployment["spec"]["template"])
        # Those nodes have its files and its image.
        if nodes := {pod["spec"]["nodeName"] for pod in situation.ready_pods(deployment)}:
            prefer_only(template, nodes)
        self._lead(name, to_router=True)
        steps = [
            {"op": "replace", "path": "/spec/replicas", "value": 0},
            {"op": "replace", "path": "/spec/template", "value": template},
            annotating(WAKING, ""),
        ]
        self._change(deployment, steps)
        self._awake_since.pop(name, None)
        self._former_borrowers.pop(name, None)
        self._say(f"{name} goes to sleep, because {why}")

    def _direct(self, situation: Situation, name: str) -> None:
        """Lets an endpoint's Service lead to the router for as long as it has to wait for a replica."""
        deployment = situation.routed[name]
        leads_to_router = situation.leads_to_router(f"serve-{name}")
        may_wait = leads_to_router or bool(sleep_after(deployment["spec"]["template"]))
        to_router = may_wait and not situation.ready_pods(deployment)
        if f"serve-{name}" in situation.services and to_router != leads_to_router:
            self._lead(name, to_router=to_router)

    def _lead(self, name: str, *, to_router: bool) -> None:
        selector: Json = dict.fromkeys(ROUTER_LABELS) | {OF_DEPLOYMENT: f"serve-{name}"}
        if to_router:
            selector = ROUTER_LABELS | {OF_DEPLOYMENT: None}
        self._api("PATCH", f"services/serve-{name}", {"spec": {"selector": selector}})

    def _note(self, deployment: Json, waking: Waking | None) -> None:
        if waking != waking_of(deployment):
            self._change(deployment, [annotating(WAKING, waking.to_json() if waking else "")])

    def _change(self, deployment: Json, steps: list[Json]) -> None:
        path = f"deployments/{deployment['metadata']['name']}"
        if changed := self._api("PATCH", path, [unchanged_since(deployment), *steps]):
            self._changed[changed["metadata"]["uid"]] = changed
