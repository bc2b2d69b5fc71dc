"""What disturbs other people's containers and GPU processes, and the question before it."""

import io
import json

import pytest
from world import World

from mlops_infra.addons.gpu.report import REPORT, status_line
from mlops_infra.app.foreign_losses import Cause, Loss, losses_of, new_losses
from mlops_infra.app.json_shapes import status_shape
from mlops_infra.app.nodes.patch import Patch
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.core import ABSENT, CommandFact, Facts, Package, PackageFact, Plan, PlannedStep, StepId, Unit, Unknown
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.probes import NODES
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.patch import Updates
from mlops_infra.phases.foreign_work import foreign_work_in, foreign_work_probe
from mlops_infra.resources import File, Packages, PendingHandlers, UnitState, daemon_reload, restart_unit
from mlops_infra.resources.pending import PENDING, pending_name
from mlops_infra.terminal.console import Style
from mlops_infra.terminal.errors import compose
from mlops_infra.ui.output import Output
from mlops_infra.ui.terminal import Terminal, silent


def container(name, requests=None):
    fields = {"id": name, "name": f"/{name}", "image": "x:1", "ports": {}, "restart": "no", "runtime": "runc"}
    return "docker " + json.dumps(fields | {"privileged": False, "requests": requests, "devices": [], "visible": [""]})


WEB = container("web")
TRAINER = container("trainer", [{"Driver": ""}])
PROCESS = "open 10\t/dev/nvidia0\tann\t/user.slice/session-1.scope\tpython"
SERVICE = "open 11\t/dev/nvidia1\tbob\t/system.slice/ollama.service\tollama"
RESTART = restart_unit("containerd.service")


def answer(*lines):
    return CommandFact(0, "\n".join(lines))


def file_change(*handlers):
    resource = File("/etc/x", "x", notifies=handlers)
    return resource.diff(Facts(dict.fromkeys(resource.probes(), ABSENT)))


def update_of(package):
    return Updates().diff(Facts(dict.fromkeys(Updates().probes(), answer(f"Inst {package} [1] (2 Debian [amd64])"))))


def disturbed(change, fact):
    steps = (PlannedStep(StepId("phase", "w1"), (change,)),)
    plan = Plan(
        "site", steps, foreign_work=foreign_work_in(dict.fromkeys(("w1", "w2"), Facts({foreign_work_probe(): fact})))
    )
    losses = new_losses(losses_of(plan), ())
    assert {loss.host for loss in losses} <= {"w1"}
    return {loss.work.split()[1]: loss.cause for loss in losses}


RELOADED = {"trainer": Cause.RELOAD}
PENDING_RESTART = PendingHandlers().diff(Facts({PENDING: answer(pending_name(RESTART.id, RESTART.order))}))
ONLY_HOLD = Packages("p", {"jq": None}, hold=True).diff(Facts({Package("jq"): PackageFact("1", held=False)}))


@pytest.mark.parametrize(
    ("change", "line", "expected"),
    [
        (file_change(), "", {}),
        (file_change(restart_unit("kubelet.service")), "trait needs-containerd", {}),
        (ONLY_HOLD, "", {}),
        (file_change(daemon_reload()), "", RELOADED),
        (file_change(daemon_reload()), f"cgroup /docker/{'a' * 64}", {}),
        (UnitState("x.service", enabled=True).diff(Facts({Unit("x.service"): ABSENT})), "", RELOADED),
        (Packages("p", {"jq": None}).diff(Facts({Package("jq"): ABSENT})), "", RELOADED),
        (file_change(RESTART), "", {}),
        (file_change(RESTART), "trait needs-containerd", dict.fromkeys(("web", "trainer"), Cause.CONTAINERD)),
        (PENDING_RESTART, "trait needs-containerd", dict.fromkeys(("web", "trainer"), Cause.CONTAINERD)),
        (update_of("docker-ce"), "", dict.fromkeys(("web", "trainer"), Cause.DOCKER)),
        (update_of("docker-ce"), "trait live-restore", RELOADED),
        (update_of("docker-ce-cli"), "", RELOADED),
        (update_of("docker.io"), "", RELOADED),
        (update_of("docker.io"), "trait docker.io-restarts", dict.fromkeys(("web", "trainer"), Cause.DOCKER_IO)),
        (update_of("libc6"), "trait needrestart", {**RELOADED, "ollama": Cause.NEEDRESTART}),
        (update_of("libnvidia-compute-580"), "", dict.fromkeys(("trainer", "python", "ollama"), Cause.DRIVER)),
    ],
)
def test_what_a_change_disturbs(change, line, expected):
    assert disturbed(change, answer(WEB, TRAINER, PROCESS, SERVICE, line)) == expected


def test_what_could_not_be_read_may_be_disturbed():
    assert disturbed(file_change(RESTART), Unknown("no answer"))
    assert disturbed(file_change(daemon_reload()), answer("unknown containers", "trait hook"))
    assert not disturbed(file_change(daemon_reload()), answer("unknown containers"))
    assert not disturbed(file_change(), Unknown("no answer"))


@pytest.mark.parametrize(
    ("fact", "share", "free"),
    [(answer(), 1, 2), (answer(PROCESS), 1, 1), (answer(PROCESS), 4, 4), (Unknown("x"), 1, None)],
)
def test_a_gpu_that_others_use_is_not_free(fact, share, free):
    host = Host.model_validate({"name": "w1", "address": "192.0.2.1", "gpu": {"vendor": "nvidia", "share": share}})
    node = {"metadata": {"name": "w1"}, "status": {"allocatable": {"nvidia.com/gpu": 2, "nvidia.com/gpu.shared": 8}}}
    _, fields = status_line(
        host, Facts({REPORT: answer("card L4, 1, 580"), NODES: (node,), foreign_work_probe(): fact})
    )
    assert fields["free"] == free


class Keyboard(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO())
    return World(tmp_path, monkeypatch)


def terminal(**more):
    return Terminal(Output(err=io.StringIO()), {object: silent}, yes=True, **more)


def has_work(world, name, *lines):
    world.hosts[name].answers[foreign_work_probe()] = answer(*lines)


def needs_reboot(world, *names):
    for name in names:
        world.hosts[name].reboot = "reboot libc6"


@pytest.mark.parametrize("command", [pytest.param("upgrade", marks=pytest.mark.long), "patch", "remove", "reset"])
def test_yes_does_not_give_up_foreign_work_but_the_flag_does(world, command):
    has_work(world, "w1", TRAINER)
    host = "" if command == "reset" else "w1"
    with pytest.raises(UsageError) as refusal:
        world.do(command, host, terminal())
    assert "container trainer" in refusal.value.details
    assert "--allow-foreign-work-loss" in refusal.value.remedy
    assert not world.log
    assert not world.backups
    person = terminal(allows_loss=True)
    assert world.do(command, host, person).exit_code is ExitCode.DONE, person.out.err.getvalue()
    said = person.out.err.getvalue()
    assert said.count("can take the GPUs from:\n  container trainer") == 1
    assert said.count("a reboot stops:\n  container trainer") == (command == "patch")


@pytest.mark.long
@pytest.mark.parametrize("command", ["upgrade", "remove", "reset", "restart", "maintenance"])
def test_nothing_is_asked_where_nothing_is_disturbed(world, command):
    has_work(world, "w1", WEB, PROCESS)
    assert world.do(command, "" if command == "reset" else "w1", terminal()).exit_code is ExitCode.DONE


def test_a_terminal_is_asked_in_spite_of_yes(world, monkeypatch):
    has_work(world, "w1", WEB, PROCESS)
    needs_reboot(world, "w1")
    monkeypatch.setattr("sys.stdin", Keyboard("n\ny\n"))
    with pytest.raises(InfraError) as declined:
        world.run(Patch(), terminal())
    assert compose(declined.value, Style()).startswith("aborted: The work on w1 was not disturbed\n")
    assert not world.log
    person = terminal()
    assert list(world.run(Patch(), person).rebooted) == ["w1"]
    assert (
        "w1: a reboot stops:\n  container web (x:1, restart no)\n  process python of ann" in person.out.err.getvalue()
    )


@pytest.mark.parametrize("moment", ["reboot w1", "drain w2"])
def test_work_that_starts_during_a_rollout_is_not_lost(world, moment):
    needs_reboot(world, "w1", "w2")
    has_work(world, "w2", "trait equipped")
    world.after[moment] = lambda: has_work(world, "w2", PROCESS)
    done = world.run(Patch(), terminal())
    assert "process python of ann" in done.failed.details
    assert list(done.rebooted) == ["w1"]
    assert not world.did("reboot w2")
    assert not world.out_of_service


def test_plan_and_status_list_it(world):
    has_work(world, "lb-1", WEB)
    with open_platform(Request(world.config)) as platform:
        assert [work.host for work in platform.plan().plan.foreign_work] == ["lb-1"]
        shape = status_shape(platform.status(platform.observe()))
    web = {"name": "web", "engine": "docker", "image": "x:1", "ports": [], "restart": "no", "gpus": ""}
    assert shape["foreign_work"] == [{"host": "lb-1", "containers": [web], "gpu_processes": [], "unknown": []}]


def test_a_new_kernel_is_refused_before_the_first_update_unless_no_reboot_is_wanted(world):
    has_work(world, "w2", WEB)
    world.hosts["w2"].has_update = True
    world.more_updates = "Inst linux-image-amd64 [1] (2 Debian [amd64])\n"
    with pytest.raises(UsageError):
        world.run(Patch(), terminal())
    assert not world.log
    assert world.run(Patch(reboots=False), terminal()).exit_code is ExitCode.DONE


def test_an_accepted_restart_does_not_cover_a_reboot():
    restart, reboot = (Loss("w1", cause, "container web") for cause in (Cause.DOCKER, Cause.REBOOT))
    assert new_losses([restart, reboot], [restart]) == [reboot]
    assert new_losses([restart, reboot], [reboot]) == []


@pytest.mark.parametrize(
    ("cgroups", "is_lost"),
    [
        (["/system.slice/vllm.service/libpod-payload-ID"], True),
        (["/machine.slice/libpod-ID.scope/container"], True),
        (["/machine.slice/libpod-ID.scope/container", "/machine.slice/libpod-conmon-ID.scope"], False),
        (["/user.slice/user-1000.slice/user@1000.service/app.slice/vllm.service/libpod-payload-ID"], False),
    ],
)
def test_needrestart_may_restart_the_service_of_a_podman_container(cgroups, is_lost):
    lines = [f"cgroup {cgroup.replace('ID', 'a' * 64)}" for cgroup in cgroups]
    expected = {"a" * 12: Cause.NEEDRESTART} if is_lost else {}
    assert disturbed(update_of("libc6"), answer(*lines, "trait needrestart")) == expected
    assert not disturbed(update_of("libc6"), answer(*lines))
