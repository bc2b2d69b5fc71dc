"""What `hosts patch` says and asks, also after Ctrl-C and when it is repeated."""

import io
import signal
import threading

import pytest
from world import CONFIG, Person, pod, without

from mlops_infra.app.nodes import patch
from mlops_infra.app.nodes.patch import Patch, PatchPlan
from mlops_infra.engine.run import Engine
from mlops_infra.errors import ExitCode
from mlops_infra.terminal.console import Style
from mlops_infra.ui.output import Output
from mlops_infra.ui.patch import _patched_text, patch_views
from mlops_infra.ui.terminal import Terminal

DRIVER_UPDATE = "package install installed nvidia-driver 1\ndriver-step Inst nvidia-driver [1] (2 Debian:12 [amd64])"


@pytest.fixture
def single(make_world):
    """Its only master has an update of the driver."""
    world = make_world(without(CONFIG, "m2", "m3"))
    world.hosts["m1"].driver = DRIVER_UPDATE
    return world


def interrupt_during(world, title, monkeypatch):
    seen = threading.Event()
    interrupt = Engine.interrupt
    monkeypatch.setattr(Engine, "interrupt", lambda engine: (interrupt(engine), seen.set()))

    def press():
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        assert seen.wait(30)

    world.after[title] = press


def plan_text(world):
    out = io.StringIO()
    patch_views()[PatchPlan](Output(out=out), world.plan(Patch()))
    return out.getvalue()


def test_ctrl_c_names_the_reboot_and_the_repetition_only_returns_the_node(single, monkeypatch):
    single.pods = [pod("notebook", "m1", "")]
    interrupt_during(single, "update kernel and driver", monkeypatch)
    done = single.run(Patch())
    text = _patched_text(done, Style(False))
    assert (done.exit_code, single.did("reboot")) == (ExitCode.INTERRUPTED, ["m1: reboot m1"])
    assert "the reboot of m1 has begun, and cannot be stopped" in text
    assert "returns it to service.\nInterrupted: run the same command again." in text
    assert "fix what" not in text

    assert single.plan(Patch()).notes == ()
    person = Person()
    assert single.run(Patch(), person).exit_code is ExitCode.DONE
    assert person.asked == ["Check m1 and return it to service now?"]


def test_ctrl_c_while_a_host_boots_names_it_too(single, monkeypatch):
    def attempts(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(patch, "attempts", attempts)
    done = single.run(Patch())
    assert (done.exit_code, done.rebooting) == (ExitCode.INTERRUPTED, {"m1": True})


def test_ctrl_c_during_the_drain_names_no_reboot(site, monkeypatch):
    interrupt_during(site, "drain w1", monkeypatch)
    done = site.do("patch", "w1")
    assert (done.exit_code, done.rebooting, site.did("reboot")) == (ExitCode.INTERRUPTED, {}, [])


def test_the_plan_names_what_the_reboot_is_for_and_no_drain(single):
    single.hosts["m1"].reboot = single.hosts["w1"].reboot = "reboot "
    text = plan_text(single)
    assert "m1 needs a reboot for the update of nvidia-driver\n" in text
    assert "w1 needs a reboot for an installed update\n" in text
    assert "m1 gets these just before its reboot:" in text


def test_health_is_shown_once_and_a_host_that_is_back_is_not_rebooting(single):
    person = Person()
    done = single.run(Patch(), person)
    assert [one.id.phase for run in done.runs for one in run.results].count("m1-before") == 1
    assert (person.asked, done.rebooting) == (["Install the updates now?"], {})


def test_without_updates_the_question_is_about_the_reboot(site):
    site.hosts["w1"].reboot = "reboot libc6"
    assert Patch().question_for(site.plan(Patch())) == "Reboot w1 now?"


def test_the_question_about_foreign_work_asks_for_permission_and_ctrl_d_ends_its_line(monkeypatch):
    keyboard = io.StringIO()
    keyboard.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", keyboard)
    err = io.StringIO()
    assert not Terminal(Output(err=err), {}).accepts_loss("m1: a reboot stops")
    assert err.getvalue().endswith("Allow this command to disturb that work? [y/N] \n")
