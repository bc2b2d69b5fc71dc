"""Fetching files and logs of runs, also with the client of an earlier release."""

import signal
from dataclasses import dataclass
from pathlib import Path

import pytest
from earlier_release import earlier_release
from platform_lab import wait_for
from run_programs import CUE_IS_GIVEN, cue, started
from workbench_site import Member

from mlops_infra.pod.common.direct_transfers import UPLOAD_ROUTE

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "addons/ml/programs/server/signed_uploads.py",
        "client/runs/pull.py",
        "client/runs/resuming.py",
        "client/runs/saved_files.py",
        "client/runs/staging.py",
        "pod/common/direct_transfers.py",
        "pod/snapshots/generations.py",
        "pod/snapshots/restore.py",
    ),
    pytest.mark.independent,
]

_COMMITS = {"0.5": "2ac697d4", "0.6": "9b488275"}
SHELL = ("--cpus=0.1", "sh", "-ec")
CURL = 'curl -sS --cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
MODEL = "cd outputs; head -c {} /dev/urandom >model; sha256sum model >sums"


@dataclass(frozen=True)
class WithEarlierClient(Member):
    """Only `mlops` is the earlier one: that release's `lab run` may not know all keys of today's cluster.yaml."""

    source: Path

    def __call__(self, *words, **options):
        return self.run("env", f"PYTHONPATH={self.source}/src", "mlops", *words, **options)


@pytest.fixture(scope="module")
def lab(three_workers):
    return three_workers


@pytest.fixture
def with_release(ada, tmp_path_factory):
    """Returns the same person with the `mlops` of an earlier release."""

    def member(name):
        source = earlier_release(_COMMITS[name], ada.lab, tmp_path_factory.mktemp("source")).source
        earlier = WithEarlierClient(ada.lab, ada.home, ada.folder, source)
        assert earlier("--version").stdout == f"mlops {name}.0\n"
        return earlier

    return member


def fetched(member, id_, *options):
    files = member.json("pull", id_, *options)["files"]
    return {Path(file).name: (member.folder / file).read_bytes() for file in files}


def test_an_earlier_snapshot_is_chosen_and_release_0_5_gets_the_newest(ada, with_release):
    script = f"echo 1 >outputs/step; seq 300000; echo ready; until {CUE_IS_GIVEN}; do sleep 1; done"
    id_ = started(ada, *SHELL, f"{script}; echo 2 >outputs/step; exit 3")
    wait_for(lambda: ada.json("pull", id_, "--list")["files"], 120, 3)
    assert ada("logs", id_, "--tail=2").stdout == "300000\nready\n"
    cue(ada.lab, id_)
    assert "299990" not in ada("logs", id_, "-f", "--tail=2", rc=3).stdout
    earlier = ada.json("pull", id_, "--list")["snapshots"][1]["name"]
    assert fetched(with_release("0.5"), id_) == {"step": b"2\n"}
    assert fetched(ada, id_, "step", "--snapshot", earlier) == {"step": b"1\n"}
    assert (
        "step=1\n" in ada("run", "--resume", id_, "--snapshot", earlier, *SHELL, "echo step=$(cat outputs/step)").stdout
    )


def test_release_0_5_pulls_two_copies(ada, with_release):
    id_ = ada.json("run", "--nodes=2", *SHELL, "echo $RANK >outputs/shard-$RANK")["id"]
    assert fetched(with_release("0.5"), id_) == {"shard-0": b"0\n", "shard-1": b"1\n"}


def test_release_0_5_pulls_borrowed_packs(ada, with_release):
    first = ada.json("run", *SHELL, MODEL.format("20M"))["id"]
    second = ada.json("run", "--resume", first, *SHELL, "echo 1 >outputs/more")
    url = f"$MLFLOW_TRACKING_URI/api/2.0/mlflow-artifacts/artifacts?path={second['artifacts']}/snapshots"
    assert "borrowed-0.json" in ada.shell(f'{CURL} "{url}"')
    assert fetched(with_release("0.5"), second["id"]).keys() == {"model", "sums", "more"}
    ada("pull", second["id"], "--to=new")
    ada.shell(f"diff -r new outputs/{second['id']} && cd new && sha256sum -c sums")


def test_release_0_5_starts_no_run_because_that_would_have_no_proof(ada, with_release):
    assert "current `mlops`" in with_release("0.5")("run", *SHELL, "true", rc=1).stderr
    assert not ada.lab.kubectl("get jobs -A -l mlops/id -o name").strip()


def test_a_pull_continues_after_ctrl_c(ada):
    id_ = ada.json("run", *SHELL, MODEL.format("120M"))["id"]
    with ada.start("mlops", "pull", id_, "--to=got") as pull:
        wait_for(lambda: list(ada.folder.glob("got/.mlops-pull-*/new/model")), 120, 0.02)
        pull.send_signal(signal.SIGINT)
        assert "the same command continues" in pull.communicate()[1]
    ada("pull", id_, "--to=got")
    assert ada.shell("cd got && sha256sum --quiet -c sums && ls -A").split() == ["model", "sums"]


def test_packs_go_around_mlflow_and_only_operators_get_urls(ada):
    run = ada.json("run", *SHELL, "head -c 20M /dev/urandom >outputs/model")
    packs = f"{run['artifacts']}/snapshots/packs-0"
    resumed = ada("run", "--resume", run["id"], *SHELL, "wc -c <outputs/model")
    assert f"{20 * 2**20}\n" in resumed.stdout
    pods = [name for name in ada.lab.kubectl("-n mlops-ml get pods -o name").split() if name.startswith("pod/mlflow-")]
    log = "".join(ada.lab.kubectl(f"-n mlops-ml logs {pod} --since=10m") for pod in pods)
    assert f"{UPLOAD_ROUTE}?path={packs}/" in log and f"/mlflow-artifacts/artifacts/{packs}/" not in log

    def status(member, path, size=1):
        url = f"$MLFLOW_TRACKING_URI{UPLOAD_ROUTE}?path={path}&size={size}"
        return int(member.shell(f'{CURL} -X POST -o /dev/null -w %{{http_code}} "{url}"'))

    pack = f"{packs}/{'0' * 64}"
    assert status(ada, pack) == 200
    assert status(Member.logged_in(ada.lab, "vera", "viewer"), pack) == status(ada, f"workspaces/other/{pack}") == 403
    assert status(ada, f"{run['artifacts']}/mlops.json") == status(ada, pack, 2**30) == 400
