"""Two teams on four stand-in GPUs: borrowing and preemption, GPU hours, and /shared and `--data` on two nodes."""

import json
import os
import re
import time
from dataclasses import replace

import pytest
from failure_site import configure, vault
from guide_commands import wrong_outputs
from ml_site import LB, WORKERS, User, ml_platform, series, up, wait_until_healthy
from platform_lab import wait_for
from workbench_site import WITH_GPUS, Member, left_by_smoke

from mlops_infra.addons.ml.addon import ADDON
from mlops_infra.addons.monitoring.alert_rules import shipped_rules

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/alerts",
        "addons/ml/dashboards.yaml",
        "addons/queue/programs/teams.py",
        "addons/queue/programs/usage.py",
        "client/base/gpus.py",
        "client/self_test_gpus.py",
        "docs/how-to/queue.md",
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


def pod_of(lab, id_):
    return lab.kubectl(f"get pods -A -l mlops/id={id_} -o name")


def test_a_preempted_training_ends_as_an_undisturbed_one(lab, ada, sam):
    sam.write("train.py", TRAIN)
    expected = sam("run", "python", "train.py", "0").stdout.splitlines()[-1]
    guaranteed = start(sam, "--gpus=2", "sleep", "900")
    sam.until_state(guaranteed, "running")
    kept, borrower = pod_of(lab, guaranteed), start(sam, "--gpus=2", "python", "train.py", "0.2")
    sam.until_logged(borrower, "from step 0")
    wait_for(lambda: any(one["used"] for one in ada.json("usage")["people"] if one["person"] == "sam"), 120, 5)
    low, high = (start(sam, "--gpus=2", f"--priority={name}", "date", "+%s") for name in ("low", "high"))

    own = start(ada, "--gpus=2", "sleep", "900")
    ada.until_state(own, "running")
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

    # GPU hours are sampled, so a run that ends between two samples has none.
    wait_for(lambda: any(one["held"] for one in ada.json("usage")["people"] if one["person"] == "ada"), 120, 5)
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
    sam.until_state(runs[1], "running")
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


def test_the_smoke_test_runs_resumes_and_serves_and_skips_the_stand_in(lab, ada):
    lab("mirror", "add", "--package", "six", timeout=600)
    login = (ada.home / "login.json").read_text()
    done = ada.run("mlops-infra", "--lab", "smoke", "--ml", "--vllm", "--json", timeout=1200)
    report = json.loads(done.stdout)
    assert "grant expires" not in done.stderr
    assert {check["id"]: check["result"] for check in report["checks"]} == {
        **dict.fromkeys(("ml.login", "ml.run", "ml.resume", "ml.serve"), "ok"),
        **{
            f"ml.{check}.{host}": "skipped"
            for check in ("cuda", "dataloader", "compile", "all-reduce")
            for host in ("worker-1", "worker-2")
        },
        "ml.vllm": "skipped",
    }
    assert all("stand-in" in check["details"] for check in report["checks"] if check["id"].startswith("ml.cuda"))
    assert any("worker-3" in note and "containerd://" in note for note in report["notes"])
    assert not left_by_smoke(lab) and (ada.home / "login.json").read_text() == login


def test_the_services_are_watched(lab):
    wait_until_healthy(lab)
    User.granted(lab, "writer", "operator", "--team", "speech").does("write", "watched")
    for query in (query for graph in ADDON.all_dashboards()[0]["graphs"] for query in graph["queries"].values()):
        # The test of preemption checks the graphs of GPUs.
        if "mlops_gpu_" not in query:
            wait_for(lambda q=query: series(lab, q), 120, 5)
    for name in sorted(set(re.findall(r"garage_local\w+|mlops_infra_ml_\w+|\(garage_\)\?\w+", shipped_rules()["ml"]))):
        assert series(lab, f'{{__name__=~"{name}", namespace="mlops-ml"}}'), name
    assert not series(lab, 'ALERTS{alertname=~"Ml(Database|Service|Queue|Copies).*"}')


def test_the_guide_to_the_queue_shows_what_its_commands_print(ada):
    wrong = wrong_outputs(replace(ada, folder=ada.folder.with_name("guide")), "queue.md")
    assert not wrong, "\n".join(wrong)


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


def test_a_guaranteed_run_whose_node_dies_takes_a_borrowers_gpus(lab, ada):
    guest = Member.logged_in(lab, "guest")
    own = start(ada, "--gpus=2", "sleep", "900")
    ada.until_state(own, "running")
    borrower = start(guest, "--gpus=2", "sleep", "900")
    guest.until_state(borrower, "running")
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
    guest.until_state(borrower, "running", 240)
    guest("stop", borrower)
    wait_until_healthy(lab)


def test_a_backup_brings_a_team_back_to_bare_hosts(lab, ada, sam):
    def read_usage():
        usage = ada.json("usage")
        # The store's free space follows the disks, which a restore does not bring back.
        del usage["storage"]["in_store"]
        return usage

    ada.write("fill.py", FILL)
    ada.shell("""python fill.py '{"kept/file": "kept"}'""")
    id_ = ada.json("run", "--data=s3://vision/kept:/data", "cp", "/data/file", "/shared/kept")["id"]
    configure(lab.config, backup={"copies": [vault(lab.on, address=LB)], "volumes": {"enabled": True}})
    lab("lab", "up", "--yes", timeout=900)  # The mirror gets rclone.
    up(lab)
    before = read_usage()
    lab.json("backup", "volumes")
    lab.json("backup", "etcd")
    assert lab.json("backup", "drill", timeout=900)["ml"]["missing"] == []
    lab("lab", "reset", "master-1", *WORKERS, "--yes", timeout=600)
    lab("lab", "up", "--yes", timeout=900)  # It installs NVIDIA's driver.
    done = json.loads(lab.run("--lab", "--json", "backup", "restore", "--yes", timeout=2400).stdout)
    assert done.get("smoke", {}).get("ok"), done
    wait_until_healthy(lab)
    after = read_usage()
    assert after["storage"] == before["storage"]
    assert after == before
    assert "fetching" in ada("logs", id_).stdout
    again = ada("run", "--gpus=1", "--data=s3://vision/kept:/data", "cat", "/data/file", "/shared/kept")
    assert again.stdout.endswith("keptkept") and "No run" in sam("logs", id_, rc=1).stderr
