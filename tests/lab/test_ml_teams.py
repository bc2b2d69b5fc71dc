"""Two teams on four stand-in GPUs: borrowing and preemption, GPU hours, /shared, `--data` and `mlops ssh`."""

import json
import os
import re
import signal
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest
from failure_site import configure, vault
from ml_site import EXAMPLES, LB, WORKERS, ml_platform, series, up, wait_until_healthy
from platform_lab import wait_for
from workbench_site import WITH_GPUS, Member

from console_blocks import examples_of, matches
from mlops_infra.addons.ml.addon import ADDON

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/alerts",
        "addons/ml/dashboards.yaml",
        "addons/queue/programs/teams.py",
        "addons/queue/programs/usage.py",
        "addons/workbench/host.py",
        "addons/workbench/templates/tools",
        "client/base/gpus.py",
        "client/cli",
        "client/runs/ssh.py",
        "client/self_test.py",
        "docs/how-to/queue.md",
        "docs/how-to/run.md",
        "docs/how-to/schedule.md",
        "docs/how-to/serve.md",
        "kube/guarantees.py",
        "pod/node_cache/data.py",
    ),
]

TRAIN = """
    import glob, pickle, random, signal, sys, time
    from pathlib import Path

    load = [open(name) for name in glob.glob("/dev/nvidia[0-9]")]  # The stand-in reports 80% for an open device.
    told, checkpoint = [], Path("outputs/checkpoint")
    signal.signal(signal.SIGTERM, lambda *_: told.append(True))
    first, weight, noise = pickle.loads(checkpoint.read_bytes()) if checkpoint.exists() else (0, 0.0, random.Random(1))
    print("from step", first)
    for step in range(first, 3000):
        if told:
            time.sleep(5)  # A checkpoint takes time, and this is the only one.
            checkpoint.write_bytes(pickle.dumps((step, weight, noise)))
            sys.exit()
        x = noise.random()
        weight -= 0.001 * x * (weight * x - 3 * x + noise.gauss())
        time.sleep(0 if first else float(sys.argv[1]))
    print("weight", weight)
"""
FILL = """
    import boto3, json, sys
    s3 = boto3.client("s3")
    for key, text in json.loads(sys.argv[1]).items():
        place = {"Bucket": "vision", "Key": key}
        s3.delete_object(**place) if text is None else s3.put_object(**place, Body=text.encode())
"""
READ = """
    import json, pathlib
    files = sorted(one for one in pathlib.Path("/data").rglob("*") if one.is_file())
    print(json.dumps({str(one)[6:]: one.read_text() for one in files}))
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    changes = {"teams": [{"name": name, "gpus": 2} for name in ("vision", "speech")], "workbench": {"enabled": True}}
    changes |= {"hosts": {"workers": WITH_GPUS}, "ml": {"shared": {"path": "/mnt/ml"}}, "monitoring": {"enabled": True}}
    with ml_platform(tmp_path_factory.mktemp("teams"), **changes) as made:
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    return Member.logged_in(lab, "ada", "operator", "--team", "vision")


@pytest.fixture(scope="module")
def sam(lab):
    return Member.logged_in(lab, "sam", "operator", "--team", "speech")


@pytest.fixture(autouse=True)
def _free_gpus(lab):
    yield
    for team in ("vision", "speech"):
        lab.kubectl(f"-n {team} delete jobs -l mlops/id --cascade=foreground")


def start(member, *words):
    return member("run", "--detach", "--cpus=0.1", *words).stdout.strip()


def until(member, id_, state, timeout=150):
    wait_for(lambda: member.listed(id_)["state"] == state, timeout, 2)


def pod_of(lab, id_):
    return lab.kubectl(f"get pods -A -l mlops/id={id_} -o name")


def test_a_preempted_training_ends_as_an_undisturbed_one(lab, ada, sam):
    sam.write("train.py", TRAIN)
    expected = sam("run", "python", "train.py", "0").stdout.splitlines()[-1]
    until(sam, guaranteed := start(sam, "--gpus=2", "sleep", "900"), "running")
    kept, borrower = pod_of(lab, guaranteed), start(sam, "--gpus=2", "python", "train.py", "0.2")
    sam.until_logged(borrower, "from step 0")
    wait_for(lambda: any(one["used"] for one in ada.json("usage")["people"] if one["person"] == "sam"), 120, 5)
    low, high = (start(sam, "--gpus=2", f"--priority={name}", "date", "+%s") for name in ("low", "high"))

    until(ada, own := start(ada, "--gpus=2", "sleep", "900"), "running")
    assert "preempted to return borrowed GPUs to the team vision" in sam.listed(borrower)["reason"]
    order = [guaranteed, None, high, borrower, low]
    wait_for(lambda: [one["id"] for one in sam.json("ps", "--all")["queue"]] == order, 30, 2)
    seen = ada.json("ps", "--all")
    assert not {one["id"] for one in seen["runs"]} & set(order)
    assert seen["queue"][2] == {
        "team": "speech",
        "person": "sam",
        "gpus": 2,
        "state": "waiting",
        "place": 1,
        "id": None,
    }
    assert "No run" in ada("logs", borrower, rc=1).stderr

    ada("stop", own)
    *_, resumed, result = sam("logs", "--follow", borrower, timeout=200).stdout.splitlines()
    assert result == expected and int(resumed.removeprefix("from step ")) > 0
    assert int(sam("logs", "-f", high).stdout) < int(sam("logs", "-f", low, timeout=200).stdout)
    assert pod_of(lab, guaranteed) == kept

    hours = {one["person"]: one for one in ada.json("usage")["people"]}
    assert 0 < hours["sam"]["used"] < 0.8 * hours["sam"]["held"] and 0 == hours["ada"]["used"] < hours["ada"]["held"]
    for graph in ADDON.all_dashboards()[0]["graphs"][-2:]:
        for query in graph["queries"].values():
            assert "speech" in {one["metric"]["team"] for one in series(lab, query)}


def test_a_served_model_gets_its_gpu_and_never_borrows(lab, ada, sam, record_property):
    runs = [start(sam, "--gpus=2", "sleep", "900") for _ in range(2)]
    until(sam, runs[1], "running")
    serve = ("serve", "--name=shop", "--port=8000", "--gpus=1")
    server = ("--", "python", "-m", "http.server", "8000")
    assert "never borrow" in ada(*serve, "--replicas=3", *server, rc=1).stderr
    assert "//shop-vision." in ada.json(*serve, "--replicas=1", *server, timeout=240)["url"]
    try:
        assert ada.call("shop-vision", key=ada("key", "shop").stdout.strip())[0] == 200
        assert [sam.listed(one)["state"] for one in runs] == ["running", "waiting"]
        sam("stop", *runs)
        lab.kubectl("""-n vision patch hpa serve-shop -p '{"spec": {"minReplicas": 3, "maxReplicas": 3}}'""")
        wait_for(lambda: "exceeded quota" in lab.kubectl("-n vision get deployment serve-shop -o yaml"), 90, 2)
        replicas = lab.kubectl("-n vision get pods -l mlops/endpoint -o name")
        assert len(replicas.split()) == 2

        # The models have the whole guarantee, so this one borrows. It ignores SIGTERM.
        deaf = start(ada, "--nodes=2", "--gpus=1", "sh", "-c", "trap '' TERM; echo deaf; sleep 900")
        ada.until_logged(deaf, "deaf")
        began = time.time()
        back = sam("run", "--gpus=1", "date", "+%s", timeout=240)
        assert "guaranteed GPUs are free or being freed" in back.stderr
        record_property("seconds until the GPUs were back", int(back.stdout) - began)
        assert lab.kubectl("-n vision get pods -l mlops/endpoint -o name") == replicas
    finally:
        ada("stop", "shop", "--yes")


def test_a_model_that_fills_its_teams_gpus_is_replaced(ada):
    def serve(version, *options, rc=0):
        line = f"test {version} != broken && echo {version} >version && exec python -m http.server"
        return ada("serve", "--name=shop", "--port=8000", "--gpus=2", "--replicas=1", *options, line, rc=rc)

    def served():
        return ada.call("shop-vision", "/version", key=key)

    serve("one")
    try:
        key = ada("key", "shop").stdout.strip()
        assert "Add --replace" in serve("two", rc=1).stderr
        assert "the old version answers again" in serve("broken", "--replace", rc=1).stdout
        assert served() == (200, "one\n")
        assert "will not answer" in serve("two", "--replace", "--canary=2s").stderr and served() == (200, "two\n")
        ada("rollback", "shop")
        assert served() == (200, "one\n")
    finally:
        ada("stop", "shop", "--yes")


def test_a_pod_cannot_choose_a_class_that_takes_the_gpus_of_others(lab):
    """tests/shell/test_user_rights.py has the classes of the system."""
    spec = json.dumps({"spec": {"priorityClassName": "mlops-queued"}})
    said = lab.kubectl(f"-n vision run x --image=x --dry-run=server --overrides='{spec}' 2>&1 || :")
    assert re.search("team-priorities' denied request: .*priority class", said), said


def test_the_smoke_test_runs_resumes_and_serves_and_skips_the_stand_in(lab, ada):
    lab("mirror", "add", "--package", "six", timeout=600)
    login = (ada.home / "login.json").read_text()
    done = ada.run("mlops-infra", "--lab", "smoke", "--ml", "--json", timeout=1200)
    report = json.loads(done.stdout)
    assert "grant expires" not in done.stderr
    assert {check["id"]: check["result"] for check in report["checks"]} == {
        **dict.fromkeys(("ml.login", "ml.run", "ml.resume", "ml.serve"), "ok"),
        **dict.fromkeys(("ml.cuda.worker-1", "ml.cuda.worker-2"), "skipped"),
    }
    assert any("worker-3" in note and "containerd://" in note for note in report["notes"])
    assert not left_by_smoke(lab) and (ada.home / "login.json").read_text() == login


def left_by_smoke(lab):
    return "mlops-infra-smoke" in lab("--lab", "access", "list") + lab.kubectl("get deployments,ingresses -A")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_smoke_test_leaves_nothing(lab, ada, number):
    lab("mirror", "add", "--package", "six", timeout=600)
    with ada.start("sh", "-c", "echo $$; exec mlops-infra --lab smoke --ml") as test:
        process = int(test.stdout.readline())
        if number == signal.SIGINT:
            wait_for(lambda: "serve-mlops-infra-smoke" in lab.kubectl("get deployments -A"), 300, 0.5)
        else:
            wait_for(lambda: lab.kubectl("-n apps get pods -l mlops/id --field-selector status.phase=Running -o name"))
        os.kill(process, number)
        said = test.communicate(timeout=300)[1]
    assert test.returncode == 130 and "ok: a user logs in" in said and "left behind" not in said, said
    assert not left_by_smoke(lab)
    assert all(job["status"].get("conditions") for job in json.loads(lab.kubectl("-n apps get jobs -o json"))["items"])


@pytest.fixture
def what_the_guide_assumes(ada, page):
    if page == "run.md":
        ada.mirror()  # The notebook needs JupyterLab.
        ada.write("fill.py", FILL)
        ada.shell("""python fill.py '{"images/cat.jpg": "", "images/dog.jpg": ""}'""")
    if page == "serve.md":
        tutorial = replace(ada, folder=EXAMPLES / "train-and-serve")
        tutorial.mirror()
        tutorial("run", "python", "train.py")
    yield
    if page == "serve.md":
        ada("stop", "wine", "--yes")


@pytest.mark.usefixtures("what_the_guide_assumes")
@pytest.mark.parametrize("page", ["run.md", "queue.md", "serve.md", "schedule.md"])
def test_a_guide_shows_what_its_commands_print(ada, page):
    guides = Path(__file__).parents[2] / "docs/how-to"
    reader = replace(ada, folder=ada.folder.with_name(f"guide-{page}"))
    reader.write("train.py", re.search(r"```python\n(.*?)```", (guides / "run.md").read_text(), re.DOTALL)[1])
    wrong = []
    for example in examples_of(guides / page):
        done = reader.run("bash", "-c", f"exec 2>&1; {example.command}", rc=None)
        if done.returncode or not matches(example.output, done.stdout):
            wrong.append(f"$ {example.command}\n{done.stdout}")
    assert not wrong, "\n".join(wrong)


def test_the_guides_schedule_releases_the_files_of_its_own_training(ada):
    guide = (Path(__file__).parents[2] / "docs/how-to/schedule.md").read_text()
    reader = replace(ada, folder=ada.folder.with_name("chain"))
    reader.write("retrain.sh", re.findall(r"```sh\n(.*?)```", guide, re.DOTALL)[1])
    reader.write("train.py", "open('model.txt', 'w').write('of the night')")
    reader.mirror()
    start(reader, "--name=training", "sh", "-c", "echo by hand >model.txt; sleep 900")
    reader("run", "--every=@daily", "--name=chain", "--cpus=0.1", "--", "sh", "retrain.sh")
    try:
        reader("schedule", "chain", "--now", timeout=900)
        key = reader("key", "shop").stdout.strip()
        assert reader.call("shop-vision", "/model.txt", key=key) == (200, "of the night")
    finally:
        reader("stop", "chain", "shop", "--yes")


def test_shared_is_one_folder_for_each_team(lab, ada, sam):
    ada("run", "--nodes=2", "--gpus=2", "sh", "-ec", "mkdir -p /shared/ranks; echo ada >/shared/ranks/$RANK")
    bob = Member.logged_in(lab, "bob", "operator", "--team", "vision")
    changed = bob("run", "sh", "-ec", "ln -s /shared outputs/; cd /shared/ranks; echo bob >>0; cat 0 1")
    assert changed.stdout.split() == ["ada", "bob", "ada"]
    assert "kept 1 file (0 B): shared." in changed.stderr, "only the link is saved"
    assert "ranks" not in sam("run", "ls", "/shared").stdout


def test_data_comes_from_the_cache(lab, ada, sam):
    folder = os.urandom(4).hex()
    option = f"--data=s3://vision/{folder}:/data"
    ada.write("fill.py", FILL)
    ada.write("read.py", READ)

    def read_after(changes):
        ada.write("changes", json.dumps({f"{folder}/{name}": text for name, text in changes.items()}))
        ada.shell('python fill.py "$(cat changes)"')
        # On both nodes with GPUs.
        logs = ada.json("logs", ada.json("run", "--nodes=2", "--gpus=2", option, "python", "read.py")["id"])["logs"]
        (listing,) = {log.splitlines()[-1] for log in logs.values()}
        return "".join(logs.values()), json.loads(listing)

    assert "has no objects" in ada("run", option, "true", rc=1).stderr
    files = {f"many/{number}": "" for number in range(1000)} | {"a b+c%20/ü&<?#~.txt": "odd", "old": "1", "gone": "1"}
    assert read_after(files)[1] == files
    said, seen = read_after({"old": "2", "gone": None})
    del files["gone"]
    assert said.count("fetching 1 of the 1002 files") == 2 and seen == files | {"old": "2"}
    assert "Read-only file system" in ada("run", option, "touch", "/data/new", rc=1).stdout
    assert "cannot be read" in sam("run", option, "true", rc=1).stderr


def test_openssh_works_and_keeps_a_notebook_awake(lab, ada, sam):
    ada.write("marker", "in the project")
    ada.mirror()
    id_ = ada("notebook", "--detach", "--idle=20s", "--secret=TOKEN").stdout.strip()
    with ada.start("mlops", "ssh", id_, stdin=subprocess.PIPE) as shell:
        said = ada("ssh", id_, "--", "cat marker; echo $TOKEN; python -c 'import jupyterlab' && exit 7", rc=7).stdout
        assert said == "in the projects3cr3t-of-the-shell\n"
        assert "No run" in sam("ssh", id_, rc=1).stderr
        script = f"""
            set -ex; export HOME=$MLOPS_HOME; cd; mlops ssh {id_} --config >&2; unset MLOPS_HOME
            host=mlops-{id_} own="-F $HOME/.ssh/config"
            head -c 30M /dev/urandom >sent
            scp $own sent $host:/tmp/first
            rsync -e "ssh $own" $host:/tmp/first second
            scp -O $own second $host:/tmp/third
            ssh $own $host cat /tmp/third | cmp - sent
            ssh $own -tt $host ls -l /proc/self/fd/0
            (printf 'GET /api HTTP/1.0\\r\\n\\r\\n'; sleep 10) | ssh $own -W 127.0.0.1:8888 $host
        """
        said = ada.shell(script, timeout=200)
        assert "/dev/pts/" in said and '"version"' in said
        time.sleep(50)
        assert shell.communicate("echo still here", timeout=60)[0] == "still here\n"
    until(ada, id_, "finished")
    assert "has ended" in ada("ssh", id_, rc=1).stderr


def test_a_run_says_that_shared_is_missing(lab, ada):
    for node in WORKERS:
        lab.on(node, "systemctl stop mlops-infra-shared")
    try:
        id_ = start(ada, "ls", "/shared")
        wait_for(lambda: "/shared is not available on" in ada.listed(id_)["reason"], 60, 2)
    finally:
        for node in WORKERS:
            lab.on(node, "systemctl start mlops-infra-shared")
    until(ada, id_, "finished")


def test_a_guaranteed_run_whose_node_dies_takes_a_borrowers_gpus(lab, ada):
    guest = Member.logged_in(lab, "guest")
    until(ada, own := start(ada, "--gpus=2", "sleep", "900"), "running")
    until(guest, borrower := start(guest, "--gpus=2", "sleep", "900"), "running")
    (dead,), (other,) = (ada.nodes_of(f"mlops/id={one}") for one in (own, borrower))
    lab("lab", "fail", "power", dead, "--yes")
    try:
        wait_for(lambda: other in ada.nodes_of(f"mlops/id={own}"), 240, 3)
        # Not by its reason: while Kueue counts the other run on the dead node, it may admit this one again.
        assert guest.listed(borrower)["state"] == "waiting"
        events = lab.kubectl(f"-n apps get events --field-selector involvedObject.name=run-{borrower}")
        assert "preempted to return borrowed GPUs to the team vision" in events
    finally:
        lab("lab", "heal")
    until(guest, borrower, "running", 240)
    guest("stop", borrower)
    wait_until_healthy(lab)


def test_a_backup_brings_a_team_back_to_bare_hosts(lab, ada, sam):
    ada.write("fill.py", FILL)
    ada.shell("""python fill.py '{"kept/file": "kept"}'""")
    id_ = ada.json("run", "--data=s3://vision/kept:/data", "cp", "/data/file", "/shared/kept")["id"]
    configure(lab.config, backup={"copies": [vault(lab.on, address=LB)], "volumes": {"enabled": True}})
    lab("lab", "up", "--yes", timeout=900)  # The mirror gets rclone.
    up(lab)
    hours = ada.json("usage")
    lab.json("backup", "volumes")
    lab.json("backup", "etcd")
    assert lab.json("backup", "drill", timeout=900)["ml"]["missing"] == []
    lab("lab", "reset", "master-1", *WORKERS, "--yes", timeout=600)
    lab("lab", "up", "--yes", timeout=900)  # It installs NVIDIA's driver.
    done = json.loads(lab.run("--lab", "--json", "backup", "restore", "--yes", timeout=2400).stdout)
    assert done.get("smoke", {}).get("ok"), done
    wait_until_healthy(lab)
    assert ada.json("usage") == hours and "fetching" in ada("logs", id_).stdout
    again = ada("run", "--gpus=1", "--data=s3://vision/kept:/data", "cat", "/data/file", "/shared/kept")
    assert again.stdout.endswith("keptkept") and "No run" in sam("logs", id_, rc=1).stderr
