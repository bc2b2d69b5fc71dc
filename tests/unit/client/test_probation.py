"""Probation, held canaries and traffic: the Python API, the release and the watcher, on a platform in memory."""

import json
import time
from collections import Counter
from dataclasses import replace

import pytest
from test_releases import DEPLOYMENT, SHOP, _gateways, archives, released, serve  # noqa: F401 - a fixture

from mlops_infra.client.api import EndpointOptions, InfraError, Options, Traffic
from mlops_infra.client.main import run as mlops
from mlops_infra.client.page.endpoints import describe_endpoints
from mlops_infra.pod import endpoint_watcher
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.metrics import UnavailableError
from mlops_infra.pod.common.web import unavailable
from mlops_infra.pod.contract.store_needs import need_of_deployment
from mlops_infra.pod.serving import replicas, watch
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.probation import ENOUGH, LONGEST
from mlops_infra.pod.serving.traffic import DAY, SLOT, Ledger

WATCHER = "deployments/mlops-watcher-shop"


class Callers:
    """Stands in for the gateways as the real watcher sees them. Each look is a minute after the last."""

    def __init__(self, platform, monkeypatch):
        self.platform = platform
        self.now = time.time()
        self.statuses = {}
        self.watcher = None
        monkeypatch.setattr(endpoint_watcher, "counts_of", self._counts)

    def _counts(self, pod):
        statuses = self.statuses.get(pod["metadata"]["labels"]["mlops/version"], Counter())
        idle_streams = {"open_answers": 3, "silences": Counter({500: 3}), "silence_readers": 1}
        return Counts(statuses.copy(), +Counter({9: statuses[200]}), replicas=1, **idle_streams)

    def get(self, statuses=(), *, after=60):
        kubernetes = self.platform.kubernetes
        pod = kubernetes["pods/serve-shop"]
        version = pod["metadata"]["labels"]["mlops/version"]
        self.statuses.setdefault(version, Counter()).update(statuses)
        self.now += after
        self.watcher = self.watcher or endpoint_watcher.Watcher(kubernetes, "shop", None)

        def name_pod(_, what):
            pod = kubernetes["pods/serve-shop"]
            pod["metadata"]["name"] = f"serve-shop-{version}"
            pod["status"]["startTime"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self.now))

        kubernetes.before = name_pod
        self.watcher.look(self.now)
        kubernetes.before = lambda *_: None


@pytest.fixture
def callers(platform, monkeypatch):
    monkeypatch.setattr(replicas, "counts_of", lambda _: Counts(replicas=1))
    monkeypatch.setattr(watch, "INGRESS_DELAY", 0)
    return Callers(platform, monkeypatch)


def release(platform, client, endpoint=SHOP, **options):
    """Unlike `released`, the same options give the same version."""
    platform.run_pod(run := client.serve(["server"], endpoint, Options(image="debian", **options)))
    return client.wait(run)


def test_a_version_that_fails_after_its_takeover_is_rolled_back_and_remembered(platform, client, callers, monkeypatch):
    good = release(platform, client)
    callers.get({200: 100})
    bad = release(platform, client, env={"A": "1"})
    assert client.endpoint("shop").probation.state == "running"
    callers.get({200: 4, 500: 1})
    callers.watcher = None
    callers.get({200: 38, 500: 15})
    platform.kubernetes[DEPLOYMENT]["status"]["updatedReplicas"] = 0
    with monkeypatch.context() as without_room:
        without_room.setattr(platform.kubernetes, "_control", lambda _: None)
        callers.get(after=DAY)
        assert "serves until the rollback ends" in client.endpoint("shop").probation.reason and callers.watcher.metrics
    callers.get()
    served = client.endpoint("shop")
    assert (served.version, served.probation.state, served.probation.version) == (good.id, "rolled back", bad.id)
    assert "16 of its 61 requests have failed" in served.probation.reason
    callers.get()
    assert callers.watcher.metrics == {f'probation_failed{{endpoint="shop",version="{bad.id}"}}': 1}
    assert f"version {bad.id} again, which was rolled back" in release(platform, client, env={"A": "1"}).reason
    assert client.rollback("shop").version == good.id


@pytest.mark.parametrize(
    ("first", "second", "harm"),
    [
        ({"public": True}, {}, "without a key"),
        ({}, {"replace": True}, "pause"),
        ({}, {"allow_different": True}, "accepted change"),
        ({}, {"allow_slower": True}, "accepted change"),
        ({"record": True}, {}, "record requests again"),
        ({"secret": "old"}, {"secret": "new"}, "replaced secret"),
        ({"secret": "old"}, {}, "replaced secret"),
        ({"env": {"DB_PASSWORD": "old-1x9Zq"}}, {"env": {"DB_PASSWORD": "new-7yK2p"}}, "replaced secret"),
    ],
)
def test_where_a_rollback_would_do_harm_it_only_alerts(platform, client, callers, monkeypatch, first, second, harm):
    for number, given in enumerate((dict(first), dict(second))):
        monkeypatch.setenv("TOKEN", secret := given.pop("secret", ""))
        env = given.pop("env", {}) | {"N": str(number)}
        bad = release(platform, client, replace(SHOP, **given), env=env, secrets=["TOKEN"] if secret else [])
    callers.get({500: 9})
    callers.get()
    served = client.endpoint("shop")
    assert (served.version, served.probation.state, served.probation.rolls_back) == (bad.id, "failed", False)
    assert harm in served.probation.reason and callers.watcher.metrics
    assert client.end_probation("shop").probation.state == "passed"
    callers.get({500: 9})
    assert not callers.watcher.metrics and not client.endpoint("shop").notices


@pytest.mark.parametrize(
    ("endpoint", "statuses", "state"),
    [
        (SHOP, {404: 19}, "running"),
        (SHOP, {401: 900}, "running"),
        (SHOP, {400: 20}, "rolling back"),
        (replace(SHOP, public=True), {400: 900}, "running"),
    ],
)
def test_typing_errors_and_strangers_roll_nothing_back(platform, client, callers, endpoint, statuses, state):
    for _ in range(2):
        released(platform, client, endpoint)
    callers.get(statuses)
    assert client.endpoint("shop").probation.state == state


def test_a_version_that_keeps_crashing_is_rolled_back(platform, client, callers):
    good, _ = released(platform, client), released(platform, client)
    for program, helper, state in ((5, 5, "running"), (8, 5, "rolling back")):
        restarts = [{"name": "program", "restartCount": program}, {"name": "helper", "restartCount": helper}]
        platform.kubernetes["pods/serve-shop"]["status"]["containerStatuses"] = restarts
        callers.watcher = None
        platform.kubernetes._control = lambda _: None
        callers.get()
        assert client.endpoint("shop").probation.state == state
    assert client.endpoint("shop").version == good.id


def test_the_rollback_waits_for_a_release_under_way(platform, client, callers):
    good, bad = released(platform, client), released(platform, client)
    third = serve(client)
    callers.get({500: 9})
    assert (client.endpoint("shop").version, client.endpoint("shop").probation.state) == (bad.id, "failed")
    client.stop(third)
    callers.get()
    assert client.endpoint("shop").version == good.id


def test_the_last_version_that_has_passed_stays_within_reach(platform, client, callers):
    released(platform, client)
    passed = released(platform, client)
    callers.get({200: ENOUGH})
    callers.get(after=800)
    assert client.endpoint("shop").probation.state == "passed"
    unproven = released(platform, client)
    callers.get({200: 3}, after=LONGEST)
    assert client.endpoint("shop").probation.state == "unproven"
    later = [released(platform, client).id for _ in range(2)]
    assert archives(platform) == sorted([passed.id, *later]) and unproven.id not in archives(platform)
    assert f"1/versions/{passed.id}.tar.gz" in need_of_deployment(platform.kubernetes[DEPLOYMENT]).archives
    assert client.endpoint("shop").probation.last_passed == passed.id
    assert client.rollback("shop").version == later[0]
    assert f"--to {passed.id}" in str(client.said)
    assert client.rollback("shop", to=passed.id).version == passed.id
    newest = released(platform, client)
    assert archives(platform) == sorted([passed.id, newest.id])
    client.remove("shop")
    assert archives(platform) == [] and WATCHER not in platform.kubernetes


def test_a_restart_does_not_compare_a_version_with_itself(platform, client, callers):
    good = release(platform, client)
    callers.get({200: 100})
    bad = release(platform, client, env={"A": "1"})
    callers.get({200: 3, 500: 1})
    release(platform, client, replace(SHOP, allow_repeat=bad.id), env={"A": "1"})
    callers.get({200: 42, 500: 16})
    assert client.endpoint("shop").version == good.id


def test_the_rollback_of_a_canary_does_not_use_up_that_of_a_failed_version(platform, client, callers):
    good = released(platform, client)
    bad = released(platform, client, replace(SHOP, allow_slower=True))
    serve(client)
    assert client.rollback("shop").version == bad.id
    callers.get({500: 9})
    assert client.rollback("shop").version == client.rollback("shop").version == good.id


def test_a_watcher_that_cannot_look_is_not_ready(platform, client, callers, monkeypatch):
    released(platform, client)
    callers.get()
    assert callers.watcher.page_at("/metrics") == ""
    monkeypatch.setattr(time, "monotonic", lambda real=time.monotonic: real() + 61)
    with pytest.raises(UnavailableError):
        callers.watcher.page_at("/metrics")


def test_a_rollback_passes_over_a_version_that_has_failed(platform, client, callers):
    good = released(platform, client)
    released(platform, client, replace(SHOP, allow_slower=True))
    callers.get({500: 9})
    released(platform, client)
    assert not client.endpoint("shop").probation.rolls_back
    assert client.rollback("shop").version == good.id


def test_members_see_the_requests_of_each_version(platform, client, callers, capsys):
    callers.now -= 600
    first = released(platform, client)
    callers.get({200: 7, 400: 2, 500: 1, 499: 1})
    second = released(platform, client)
    callers.get({200: 1})
    callers.watcher = None
    callers.get({200: 1})
    assert client.endpoint("shop").traffic == (Traffic(second.id, 2, 0, 0, 9, 9), Traffic(first.id, 11, 2, 2, 9, 9))
    assert mlops(["ps"]) == 0
    shown = " ".join(capsys.readouterr().out.split())
    assert f"shop {first.id} 11 2 2 9 ms 9 ms" in shown and "with 2 of 500 requests" in shown
    (described,) = describe_endpoints(client.session)
    assert sum(slot["failed"] for slot in described["history"][first.id]) == 2


def test_traffic_that_cannot_be_counted_is_unknown_and_not_zero(platform, client, callers, monkeypatch):
    def refuse(_):
        raise unavailable("timed out")

    released(platform, client)
    monkeypatch.setattr(endpoint_watcher, "counts_of", refuse)
    callers.get()
    assert client.endpoint("shop").traffic is None
    del platform.kubernetes[WATCHER]
    assert client.endpoint("shop").notices == ["its requests are not being counted or judged"]


def test_the_ledger_survives_restarts_of_replicas_and_stays_small():
    ledger, total = Ledger(), Counts()
    durations = Counter({int(float(f"{1.03**power:.2g}")): 1 for power in range(400)})
    added = Counts(Counter({200: durations.total()}), durations, replicas=1, paces=durations)
    for now in range(0, 2 * DAY, SLOT):
        total = added if now % 3600 == 0 else total + added
        ledger.add_look("pod", "v", total, now, is_young=True)
        ledger.keep_only(["pod"], ["v"], now)
    tally = Ledger(ledger.to_json()).versions["v"]
    assert [slot.requests for slot in tally.slots.values()] == [durations.total()] * (DAY // SLOT)
    assert len({(slot.p50, slot.p95) for slot in tally.slots.values()}) == 1
    assert len(ledger.to_json()) < 2**16


def held_release(platform, client, monkeypatch, decide, **env):
    """Runs the pod of a release with --hold, and calls `decide` while it is held."""
    run = serve(client, replace(SHOP, share=25, hold=True), **env)
    platform.kubernetes[f"jobs/{run.job}"]["status"]["ready"] = 1
    annotation = Job.annotation

    def annotation_after_decision(job, name):
        if client.get(run).is_held:
            decide(run)
        return annotation(job, name)

    monkeypatch.setattr(Job, "annotation", annotation_after_decision)
    monkeypatch.setattr(Job, "sleep", lambda *_: None)
    platform.run_pod(run)
    return run


def test_a_held_canary_keeps_its_share_until_it_is_promoted(platform, client, monkeypatch):
    first = released(platform, client)
    looks = []

    def decide(run):
        looks.append(client.endpoint("shop"))
        if len(looks) == 100:
            assert "25" in json.dumps(platform.kubernetes[f"ingresses/canary-{run.id}"]["metadata"]["annotations"])
            assert client.wait(run).is_held
            with pytest.raises(InfraError, match="is releasing") as refusal:
                serve(client)
            assert "mlops promote shop" in refusal.value.remedy
            assert client.promote("shop").id == client.promote("shop").id == run.id

    run = held_release(platform, client, monkeypatch, decide)
    assert {(look.version, look.candidate.version, look.candidate.share) for look in looks} == {(first.id, run.id, 25)}
    assert len(looks) == 100 and (client.endpoint("shop").version, client.endpoint("shop").candidate) == (run.id, None)
    with pytest.raises(InfraError, match="no held canary"):
        client.promote("shop")


def test_a_held_canary_that_clearly_fails_is_rejected(platform, client, monkeypatch):
    first = released(platform, client)
    run = held_release(platform, client, monkeypatch, lambda _: None, STATUS="500")
    assert "have failed" in client.get(run).reason and client.endpoint("shop").version == first.id


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"hold": True}, "no canary to hold"),
        ({"share": 0}, "at least 1"),
        ({"share": 100}, "at most 99"),
        ({"share": 5, "replace": True}, "no canary"),
        ({"record_share": 5}, "need --record"),
        ({"record": False, "record_days": 5}, "need --record"),
        ({"record": True, "grpc": True}, "cannot be combined"),
        ({"record": True, "record_days": 0}, "at least 1"),
    ],
)
def test_options_without_effect_are_refused(client, options, message):
    with pytest.raises(InfraError, match=message):
        serve(client, EndpointOptions(name="shop", port=8000, **options))


def test_the_watcher_of_records_outlives_its_endpoint(platform, client):
    released(platform, client, replace(SHOP, record=True, record_days=7))
    released(platform, client, replace(SHOP, keep=True, record_share=5))
    assert "5% of the requests are recorded in s3://datasets/records/shop/ for 7 day(s)" in str(client.said)
    released(platform, client, replace(SHOP, keep=True, record=False))
    assert released(platform, client, replace(SHOP, keep=True)).state == "finished"
    assert "lua.record" not in json.dumps(platform.kubernetes[DEPLOYMENT]["spec"])
    client.remove("shop")
    assert WATCHER in platform.kubernetes and "stay until they expire" in client.said[-1]
