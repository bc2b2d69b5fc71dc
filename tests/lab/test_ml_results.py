"""A run's results survive evictions, and a store that is unavailable.

conda-forge's builds of PyTorch, transformers and Lightning stand in for PyPI's, with their gigabytes of CUDA.
"""

import re
from pathlib import Path

import pytest
from conda_image import frameworks_image
from ml_platforms import NODE
from platform_lab import wait_for
from run_programs import HALF_A_CHECKPOINT, ON_CUE, cue, pod_of, pulled, started, without_mlflow

from mlops_infra.phases.addon.team_volumes import CACHE, RUN_FOLDERS

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/queue/programs/pauses.py",
        "client/runs/pull.py",
        "client/runs/save_status.py",
        "pod/agent.py",
        "pod/agent_steps",
        "pod/fetch.py",
        "pod/node_keeper.py",
        "pod/saving",
        "pod/snapshots",
    ),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_all_is_kept_or_named(ada):
    ada.write(".mlopsignore", "nosave: scratch/\n")
    large = "head -c 20000000 /dev/zero"
    script = "mkdir runs data scratch; echo 1 >runs/a; echo 2 >outputs/b; ln -s a runs/c"
    script += f"; {large} >data/set; {large} >~/stray"
    run = ada.json("run", "--save-limit", "10M", "sh", "-c", script)
    said = ada("logs", "-f", run["id"])
    assert all(words in said.stdout for words in ("data is not kept", "--save-limit", "~/stray", "names it: scratch"))
    assert "kept 3 files" in said.stderr and pulled(ada, run["id"]) == ["b", "runs/a", "runs/c"]


def test_the_home_folder_is_saved_without_its_secrets_and_is_not_served(ada):
    ada.write(".env", "MODEL=resnet50-v2\nAPI_KEY=k3y0fTheFile2024\n")
    ada.write(
        "train.sh",
        """
        mkdir -p ~/ray_results ~/.tokens
        echo $MODEL >>~/ray_results/model.pt
        head -c 70000000 /dev/urandom >~/ray_results/large
        echo private >~/.tokens/hub
        echo $TOKEN >~/token
        echo $API_KEY >~/key
        echo $AWS_SECRET_ACCESS_KEY >~/s3
        ls -d ~/ray_results/* >outputs/listing
        """,
    )
    run = ada.json("run", "--secret=TOKEN", "--env-file=.env", "sh", "train.sh")["id"]
    assert pulled(ada, run) == ["home-files/ray_results/large", "home-files/ray_results/model.pt", "listing"]
    assert "~/token (it has the value of TOKEN)" in ada("pull", run).stderr
    resumed = ada("run", "--resume", run, "--env-file=.env", "--", "cat ~/ray_results/model.pt; ls -a ~").stdout
    assert "resnet50-v2" in resumed and not {"token", ".tokens"} & set(resumed.splitlines())
    words = ("--name=shop", "--port=8000", "--replicas=1", "--resume", run, "--", "python", "-m", "http.server", "-d..")
    ada("serve", *words)
    try:
        assert ada.call("shop", "/code/outputs/listing")[0] == 200
        assert ada.call("shop", "/ray_results/model.pt")[0] == 404
    finally:
        ada("stop", "shop", "--yes")


def test_an_unreadable_result_stays_until_it_is_given_up_without_mlflow(lab, ada):
    id_ = ada.json("run", "-d", "--", "echo 1 >outputs/open; echo 2 >outputs/closed; chmod 0 outputs/closed")["id"]
    wait_for(lambda: "'outputs/closed' is unreadable" in ada.listed(id_)["reason"], 120, 2)
    assert pulled(ada, id_, rc=1) == ["open"] and lab.on(NODE, f"find {RUN_FOLDERS} -name closed")
    with without_mlflow(lab):
        ada("rm", id_, "--unsaved", "--yes")
        wait_for(lambda: not lab.on(NODE, f"find {RUN_FOLDERS} -name closed"), 90, 2)
        assert id_ not in ada("ps").stdout
    assert "given them up" in ada.listed(id_)["reason"]


def test_a_run_is_continued_after_its_time_feeds_the_next_and_is_served(ada):
    ada.write("train.sh", "mkdir -p models; echo step >>models/steps; [ $(wc -l <models/steps) = 2 ] || sleep 600")
    first = ada.json("run", "--time", "20s", "sh", "train.sh", rc=124)
    assert f"--resume {first['id']}" in first["remedy"]
    second = ada.json("run", "--resume", first["id"], "--time", "5m")["id"]
    assert ada("run", "--resume", second, "cat", "models/steps").stdout.endswith("step\nstep\n")
    ada("serve", "--name=shop", "--port=8000", "--replicas=1", "--resume", second, "--", "python", "-m", "http.server")
    try:
        assert ada.call("shop", "/models/steps") == (200, "step\nstep\n")
        stored = ada.lab.kubectl("-n apps get deploy serve-shop -o jsonpath={.spec.template..mlops/stored}")
        url = f"$MLFLOW_TRACKING_URI/api/2.0/mlflow-artifacts/artifacts/{stored}"
        login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
        ada.shell(f"tar czf other.tgz train.sh; curl -sSf {login} -T other.tgz {url}")
        ada.lab.on(NODE, f"rm {CACHE}/apps/data/*/version.tar.gz")
        ada.lab.kubectl("-n apps delete pods -l mlops/endpoint=shop --wait=false")
        wait_for(lambda: "is not the version that was released" in ada("logs", "shop").stdout, 90, 3)
    finally:
        ada("stop", "shop", "--yes")


@pytest.mark.parametrize("loss", ["eviction", "out of memory", "agent"])
def test_half_a_checkpoint_replaces_nothing(lab, ada, loss):
    ada.write("train.py", HALF_A_CHECKPOINT)
    id_ = started(ada, "--memory", "128M", "sh", "-c", "python train.py && true")
    if loss == "eviction":
        lab.kubectl(f"-n apps delete {pod_of(lab, id_)}")
    elif loss == "agent":
        lab.on(NODE, "pkill -KILL -f 'mlops_infra[.]pod[.]agent'")
    else:
        cue(lab, id_)
        assert "ended while it was writing runs/checkpoint-2" in ada("logs", "-f", id_, rc=137).stdout
        id_ = ada.json("run", "-d", "--resume", id_)["id"]
    assert "with runs/checkpoint-1/state=1 runs/checkpoint-1/weights=1\n" in ada("logs", "-f", id_).stdout


def test_without_mlflow_files_and_runs_wait_and_hold_no_gpu(lab, ada):
    ending, stopped = (started(ada, "--gpus", "1", "sh", "-c", script) for script in (ON_CUE, f"{ON_CUE}; sleep 600"))
    queued = ada.json("run", "-d", "--gpus", "1", "echo", "at last")["id"]
    with without_mlflow(lab):
        cue(lab, ending)
        cue(lab, stopped)
        wait_for(lambda: "not saved yet" in ada.listed(stopped)["reason"], 90, 3)
        assert "not saved yet" in ada("stop", stopped, rc=1).stderr
        wait_for(lambda: [ada.listed(id_)["state"] for id_ in (ending, stopped)] == ["saving"] * 2, 120, 3)
        wait_for(lambda: "has given its GPUs back" in ada.listed(queued)["reason"], 300, 5)
        wait_for(lambda: not ada.nodes_of("mlops/id") and not ada.json("ps", "--all")["queue"], 90, 3)
    ada("logs", "-f", ending)
    wait_for(lambda: stopped not in ada("ps").stdout, 60, 3)
    assert pulled(ada, ending) == pulled(ada, stopped) == ["runs/best.pt"]
    assert ada.tracked(ada.listed(ending)["run"])["info"]["status"] == "FINISHED"
    assert ada("logs", "-f", queued).stdout.endswith("at last\n")


IN_PLACE = """
    import mmap, os, pathlib, signal, sqlite3, time
    study, rows = sqlite3.connect("study", isolation_level=None), pathlib.Path("rows")
    if rows.exists():
        print("with", rows.read_text(), study.execute("select sum(1) from trials").fetchone(), os.path.getsize("large"))
        raise SystemExit
    study.executescript("pragma journal_mode=wal; create table trials (value); insert into trials values (1)")
    with rows.open("w+b") as file:
        file.truncate(4)
        mapped = mmap.mmap(file.fileno(), 0)
    time.sleep(20)
    mapped[:] = b"done"
    study.execute("insert into trials values (2)")
    pathlib.Path("../.large").write_bytes(os.urandom(80_000_000))
    signal.signal(signal.SIGTERM, lambda *_: (os.rename("../.large", "large"), os._exit(143)))
    print("ready")
    time.sleep(600)
"""


def test_open_files_and_a_large_last_one_stay_on_the_node_for_the_restart(lab, ada):
    ada.write("embed.py", IN_PLACE)
    id_ = started(ada, "python", "embed.py")
    assert pulled(ada, id_) == ["rows", "study"]
    lab.kubectl(f"-n apps delete {pod_of(lab, id_)}")
    log = ada("logs", "-f", id_).stdout
    assert (
        "with done (2,) 80000000" in log and "saves the last" in log and "MiB of the saved files were still" in log
    ), log
    wait_for(lambda: not lab.on(NODE, f"find {RUN_FOLDERS} -name large"), 60, 2)


def test_a_stopped_notebook_keeps_its_work_beside_a_large_file(lab, ada):
    ada.mirror()
    id_ = ada("notebook", "--detach").stdout.strip()
    wait_for(lambda: ada("ssh", id_, "--", "curl -s 127.0.0.1:8888/api", rc=None).returncode == 0, 600, 5)
    ada("ssh", id_, "--", "echo {} >work.ipynb; head -c 200M /dev/urandom >model.pt")
    ada("stop", id_)
    wait_for(lambda: id_ not in ada("ps").stdout, 300, 3)
    assert {"work.ipynb", "model.pt"} <= {Path(name).name for name in pulled(ada, id_)}


@pytest.mark.parametrize("framework", ["trainer", "lightning"])
def test_a_training_that_is_evicted_twice_ends_with_the_same_weights(lab, ada, framework):
    ada.write("train.py", Path(__file__).with_name("trainings").joinpath(f"with_{framework}.py").read_text())
    words = ("--image", frameworks_image(), "/opt/conda/bin/python", "train.py")
    (expected,) = re.findall(r"weights \w+", ada("run", *words, timeout=1200).stdout)
    id_ = ada.json("run", "-d", *words)["id"]
    for step in (25, 65):
        with ada.start("mlops", "logs", "-f", id_) as client:
            next(line for line in client.stdout if line == f"step {step} done\n")
            lab.kubectl(f"-n apps delete {pod_of(lab, id_)} --wait=false")
            client.kill()
    log = ada("logs", "-f", id_, timeout=1200).stdout
    starts = re.findall(r"(?m)^from (.*)", log)
    assert starts[0] == "None" and len(set(starts)) == 3 and expected in log, log
    assert any(re.search(r"checkpoint-120/model|step=120", name) for name in pulled(ada, id_))
