"""What every command that drains does about endpoints, releases, sweeps, schedules and chains."""

import copy
import json
import shlex
from datetime import UTC, datetime, timedelta

import pytest
from world import Person, error_of, pod, said

from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.core import ApiObject
from mlops_infra.errors import ExitCode

every_drain = pytest.mark.parametrize("command", ["upgrade", "patch", "maintenance", "remove"])
START = "start a new replica of shop/serve-chat"
WITHDRAW = "withdraw a new replica of shop/serve-chat"


class Endpoint:
    """One replica on w1, and a stand-in for its controller. A new replica is ready after `seconds`."""

    def __init__(self, site, seconds=0, finds_node=True):
        self.site = site
        self.seconds = seconds
        self.finds_node = finds_node
        self.marks = {}
        self.old = self._add("w1")
        self.new = None
        template = {"metadata": {"labels": {"mlops/version": "a1"}, "annotations": self.marks}}
        self.deployment = {
            "metadata": {"namespace": "shop", "name": "serve-chat"},
            "spec": {"replicas": 1, "progressDeadlineSeconds": 4200, "template": template},
            "status": {"readyReplicas": 1},
        }
        site.objects["deployments"] = [self.deployment]
        site.after[WITHDRAW] = self._withdraw
        site.each_pause = self.progress
        self._publish()

    def _add(self, node):
        labels = {"mlops/endpoint": "chat", "pod-template-hash": "h"}
        containers = [{"name": "program", "resources": {"requests": {"cpu": "5"}}}]
        replica = pod(f"serve-chat-h-{len(self.site.log)}", node, "ReplicaSet", labels, containers=containers)
        self.site.pods.append(replica)
        return replica

    def _publish(self):
        self.site.api[ApiObject("apps/v1", "Deployment", "serve-chat", "shop")] = copy.deepcopy(self.deployment)
        self.site.after[START] = self._start

    def _start(self):
        (free,) = (name for name in ("w1", "w2") if not self.site.nodes[name]["spec"].get("unschedulable"))
        self.marks["mlops-infra/moved"] = self.old["metadata"]["name"]
        self.new = self._add(free if self.finds_node else "")
        self.new["status"]["conditions"] = []
        self.ready_at = self.site.now + self.seconds
        self._publish()

    def _withdraw(self):
        self.marks.clear()
        self.site.pods.remove(self.new)
        self.new = None
        self._publish()

    def progress(self):
        if self.new and self.finds_node and self.site.now >= self.ready_at:
            self.new["status"] = self.old["status"]
            self.site.pods.remove(self.old)
            self.site.log.append("kubelet: replica is ready")
            self.old = self.new
            self.new = None


def add_run(site, name, node, labels=None, launches=False, age=3600, **spec):
    """Without a node the run waits in the queue."""
    own = {"mlops/id": name.partition("-")[2]}
    began = f"{datetime.now(UTC) - timedelta(seconds=age):%FT%TZ}"
    metadata = {"namespace": "shop", "name": name, "labels": own | (labels or {}), "creationTimestamp": began}
    metadata["annotations"] = {"mlops/about": '{"person": "ada"}'}
    job = {"metadata": metadata, "spec": {"suspend": not node, **spec}, "status": {"startTime": began}}
    site.objects.setdefault("jobs", []).append(job)
    if node:
        account = "mlops-launch" if launches else "mlops-run"
        site.pods.append(pod(f"{name}-x", node, "Job", own, restartPolicy="Never", serviceAccountName=account))


def use_up_quota(site, operator="NotIn"):
    scope = {"matchExpressions": [{"scopeName": "PriorityClass", "operator": operator, "values": ["mlops-queued"]}]}
    status = {"hard": {"requests.cpu": "9"}, "used": {"requests.cpu": "5"}}
    quota = {"metadata": {"namespace": "shop", "name": "team"}, "spec": {"scopeSelector": scope}, "status": status}
    site.objects["resourcequotas"] = [quota]


def titles(site, *words):
    return [line.partition(": ")[2] for line in site.did(*words)]


def script_of(site, title):
    return next(batch.script.text for _, batch in site.sent if batch.title == title)


@every_drain
def test_a_single_replica_starts_elsewhere_first_and_has_its_own_time_for_that(site, command):
    Endpoint(site, seconds=3000)
    use_up_quota(site, "In")
    assert "shop/chat first gets a replica on another node, and keeps answering" in said(site, command)
    assert site.do(command, "w1").exit_code is ExitCode.DONE
    assert titles(site, "cordon", "replica", "drain w")[:4] == ["cordon w1", START, "replica is ready", "drain w1"]


@every_drain
def test_the_plan_names_an_outage_and_only_that_one_is_accepted(site, command):
    Endpoint(site)
    assert "the plan did not name" in error_of(site, command, person=Person(lambda: use_up_quota(site))).brief
    assert (site.did("drain w1"), site.out_of_service) == ([], set())
    assert "shop/chat will not answer until its only replica has restarted: the quota team" in said(site, command)
    assert site.do(command, "w1").exit_code is ExitCode.DONE
    assert not site.did("replica")


def test_a_replica_without_room_has_its_own_time_to_start_after_the_reboot(site):
    status = Endpoint(site).deployment["status"]
    site.nodes["w2"]["status"]["allocatable"]["cpu"] = "4"
    assert "no other node has room for a second one" in said(site, "patch")
    site.after["drain w1"] = status.clear
    site.each_pause = lambda: status.update(readyReplicas=int(site.now > 3000))
    assert site.do("patch", "w1").exit_code is ExitCode.DONE
    assert status["readyReplicas"] == 1


@pytest.mark.parametrize(
    ("how", "words"), [({"finds_node": False}, "has no node"), ({"seconds": 9999}, "is not ready")]
)
def test_a_move_that_fails_is_undone_and_only_an_option_drains_anyway(site, how, words):
    endpoint = Endpoint(site, **how)
    assert words in error_of(site, "maintenance").brief
    assert (site.pods, site.did("drain"), site.out_of_service) == ([endpoint.old], [], set())
    site.pods.clear()
    Endpoint(site, **how)
    assert site.do("maintenance", "w1", allowed=Allowed(pods=True)).is_out


def test_ctrl_c_brings_back_the_template_of_the_old_replica_and_returns_the_node(site):
    def interrupt():
        raise KeyboardInterrupt

    endpoint = Endpoint(site)
    endpoint.old["metadata"]["annotations"] = {"mlops-infra/moved": "earlier"}
    site.each_pause = interrupt
    with pytest.raises(KeyboardInterrupt):
        site.do("maintenance", "w1")
    assert (site.pods, site.out_of_service) == ([endpoint.old], set())
    assert json.loads(shlex.split(script_of(site, WITHDRAW), comments=True)[-1])[-1]["value"] == "earlier"


def test_a_held_release_is_not_waited_for(site):
    Endpoint(site)
    add_run(site, "release-a2", "w1", {"mlops/endpoint": "chat"})
    annotations = site.objects["jobs"][0]["metadata"]["annotations"]
    annotations["mlops/progress"] = "held with 25% of the requests"
    assert "waited for" not in said(site, "maintenance")
    annotations["mlops/promoted"] = "ada"
    assert "waited for before the cordon: shop/chat" in said(site, "maintenance")


def test_a_release_ends_before_the_cordon(site):
    def end_release():
        assert not site.did("cordon")
        site.pods.pop()
        site.each_pause = endpoint.progress

    endpoint = Endpoint(site)
    add_run(site, "release-a2", "w2", {"mlops/endpoint": "chat"})
    assert "waited for before the cordon: shop/chat" in said(site, "maintenance")
    assert "restarted: a release is in progress" in said(site, "maintenance", allowed=Allowed(jobs=True))
    site.each_pause = end_release
    assert site.do("maintenance", "w1").is_out and site.did(START)


@every_drain
def test_sweeps_schedules_and_chains_that_wait_are_not_waited_for(site, command):
    add_run(site, "run-a1", "w1", launches=True)
    add_run(site, "sweep-a2", "w1", {"mlops/parent": "a1"}, launches=True)
    add_run(site, "run-a3", "", {"mlops/parent": "a2"})
    site.pods.append(pod("scheduled-n-x", "w1", "Job", {"mlops/starts": "n"}, restartPolicy="Never"))
    assert "continue in a new pod: shop/scheduled-n, shop/sweep-a2 of ada" in said(site, command)
    assert site.do(command, "w1").exit_code is ExitCode.DONE
    assert "launchers='shop/run-a1-x shop/sweep-a2-x shop/scheduled-n-x'" in script_of(site, "drain w1")


@pytest.mark.parametrize(("node", "age"), [("w2", 3600), ("", -3600)], ids=["runs elsewhere", "is new"])
def test_a_chain_is_waited_for_unless_its_inner_run_lacks_a_node(site, node, age):
    site.config.write_text(site.config.read_text() + "timeouts: {jobs: 5m}\n")
    add_run(site, "run-a1", "w1", launches=True)
    add_run(site, "run-a2", node, {"mlops/parent": "a1"}, age=age)
    assert "not drained: shop/run-a1 of ada (no --time)" in error_of(site, "maintenance").brief


@pytest.mark.parametrize("command", ["upgrade", "patch"])
def test_the_plan_shows_whose_run_is_in_the_way_and_its_node_comes_last(site, command):
    add_run(site, "run-a1", "w1", activeDeadlineSeconds=4 * 3600 - 60)
    assert "shop/run-a1 of ada (2h" in said(site, command)
    site.command(command, "w2")
    site.each_pause = site.pods.clear
    site.do(command)
    assert titles(site, "drain w") == ["drain w2", "drain w1"]
