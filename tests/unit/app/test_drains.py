"""What a drain says about the pods of a node, what it waits for, and when it gives the node back."""

import os
import signal
import time

import pytest
from world import Person, budget, error_of, pod, said

from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.errors import ExitCode

pytestmark = pytest.mark.parametrize("command", ["upgrade", "patch", "maintenance", "remove"])


def training():
    return pod(
        "train-x7",
        "w1",
        "Workflow",
        restartPolicy="Never",
        terminationGracePeriodSeconds=1800,
        volumes=[{"name": "c", "emptyDir": {}}],
    )


def test_the_plan_names_jobs_scratch_data_volumes_grace_periods_and_closed_budgets(site, command):
    site.has_volume("w1")
    site.pods = [training(), pod("db-0", "w1", volumes=[{"persistentVolumeClaim": {"claimName": "data"}}])]
    site.budgets = [budget("db", 0)]
    text = said(site, command)
    assert "running Jobs are waited for, up to 12h, unless --evict-jobs: shop/train" in text
    assert "emptyDir volumes is deleted with the pods of shop/train" in text
    assert "up to 1800 s to end: shop/train" in text
    assert "pods of shop/db cannot move: their volumes are on its disk" in text
    assert "the disruption budget shop/db allows no eviction" in text
    assert "running Jobs are evicted" in said(site, command, allowed=Allowed(jobs=True))


def test_a_running_job_is_waited_for_while_the_node_serves(site, command):
    site.pods, person, meanwhile = [training()], Person(), []

    def pause():
        meanwhile.append(site.did("w1")[-1].partition(": ")[2])
        if len(meanwhile) == 3:
            site.pods[0]["status"]["phase"] = "Succeeded"

    site.each_pause = pause
    assert site.do(command, "w1", person).exit_code is ExitCode.DONE
    assert meanwhile == ["cordon w1"] * 3
    assert person.notes.count("waiting for Jobs on w1: shop/train") == 3


def test_the_wait_for_jobs_has_a_limit(site, command):
    site.pods = [training()]
    site.config.write_text(site.config.read_text() + "timeouts: {jobs: 5m}\n")
    assert "Jobs still run after 5m" in error_of(site, command).brief
    assert (site.did("drain w1"), site.out_of_service) == ([], set())


def test_ctrl_c_in_the_wait_for_jobs_gives_the_node_back(site, command):
    def interrupt():
        raise KeyboardInterrupt

    site.pods, site.each_pause = [training()], interrupt
    with pytest.raises(KeyboardInterrupt):
        site.do(command, "w1")
    assert (site.did("drain w1"), site.out_of_service) == ([], set())


def test_an_option_evicts_jobs_and_they_get_their_grace_period(site, command):
    site.pods = [training()]
    assert site.do(command, "w1", allowed=Allowed(jobs=True)).exit_code is ExitCode.DONE
    (script,) = (batch.script.text for _, batch in site.sent if batch.title == "drain w1")
    assert "1830" in script and "no_jobs" not in script
    assert not site.did("cordon")


def test_a_closed_budget_gets_the_chance_to_open_after_the_cordon(site, command):
    site.pods, site.budgets = [pod("db-0", "w1")], [budget("db", 0)]
    assert site.do(command, "w1").exit_code is ExitCode.DONE


def test_a_failed_drain_gives_the_node_back_to_haproxy(site, command):
    site.fails["drain w1"] = "Cannot evict pod as it would violate the pod's disruption budget"
    assert site.do(command, "w1").exit_code is not ExitCode.DONE
    assert site.out_of_service == set()
    assert "w1" in site.nodes and not site.did("reboot w1", "drain w2")


def test_workloads_that_do_not_come_back_stop_the_command(site, command):
    site.pods, site.starts_pods = [pod("web-0", "w1"), pod("web-1", "w2")], False
    error = error_of(site, command)
    assert "are not ready after 10m" in error.brief
    assert "shop/web has 1 of 2 ready pods" in error.details
    assert site.out_of_service == set()
    assert "w1" in site.nodes and not site.did("drain w2")
    assert "shop/web has 1 of 2 ready pods, and all of them are on w2" in error_of(site, command, host="w2").details


def test_the_wait_for_jobs_ends_when_their_node_dies(site, command):
    site.pods, site.each_pause = [training()], lambda: site.nodes["w1"]["status"].update(conditions=[])
    site.fails["drain w1"] = "Jobs have started on w1"
    site.do(command, "w1")
    assert site.now < 3600


def test_a_lock_that_was_lost_in_the_wait_is_taken_again(site, command):
    site.pods, site.each_pause = [training()], lambda: [held.close() for held in site.helds]
    site.config.write_text(site.config.read_text() + "timeouts: {jobs: 5m}\n")
    assert "Jobs still run" in error_of(site, command).brief
    assert site.out_of_service == set()


def test_ctrl_c_in_a_drain_that_succeeds_gives_the_node_back(site, command):
    def interrupt():
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(0.3)

    site.after["drain w1"] = interrupt
    assert site.do(command, "w1").exit_code is ExitCode.INTERRUPTED
    assert site.out_of_service == set()
