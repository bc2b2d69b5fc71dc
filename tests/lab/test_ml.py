"""The ML services on one platform, from the first login to a restore on bare hosts.

Each test uses the platform as the last one left it. All that a test has written must be readable in the later ones.
"""

import json
import os
import re
import shlex
import shutil
import signal
import sys
import time
from pathlib import Path

import pytest
from failure_site import configure, vault
from host_disks import FILLER, fill_disk, require_own_disk
from ml_site import (
    DOMAIN,
    EXAMPLES,
    HOSTS,
    LB,
    RECOVERS_QUICKLY,
    WORKERS,
    User,
    install,
    keeper,
    ml_platform,
    primary,
    program_on_path,
    up,
    wait_until_healthy,
    whole_instances,
)
from platform_lab import wait_for
from ruamel.yaml import YAML
from workbench_site import Member, serves_wine

from console_blocks import examples_of, masked, matches, outputs_of
from mlops_infra.pod.contract.reserves import Reserves, Threshold

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "addons/ml/addon.py",
        "addons/ml/checks.py",
        "addons/ml/drill.py",
        "addons/ml/dump.py",
        "addons/ml/garage.py",
        "addons/ml/garage_nodes.py",
        "addons/ml/guards.py",
        "addons/ml/new_instances.py",
        "addons/ml/object_store.py",
        "addons/ml/programs/keeper",
        "addons/ml/restore.py",
        "addons/ml/shared.py",
        "addons/ml/stages.py",
        "addons/ml/status.py",
        "addons/ml/stores.py",
        "addons/ml/templates",
        "docs/how-to/ml-data.md",
        "docs/how-to/object-store.md",
        "docs/tutorials/train-and-serve.md",
    ),
]

DOCS = EXAMPLES.parent / "docs"
_ANONYMOUS = """
import urllib.error, urllib.request
for path in ("8333/datasets/first", "3903/v2/ListKeys", "3903/v2/GetClusterStatus"):
    try:
        print(urllib.request.urlopen(f"http://garage-0.garage.mlops-ml:{path}", timeout=10).status)
    except urllib.error.HTTPError as error:
        print(error.code)
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("ml"), kubelet=RECOVERS_QUICKLY, workbench={"enabled": True}) as made:
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    return User.granted(lab, "ada")


def written(lab, more=()):
    """The file with all acknowledged writes."""
    file = lab.config.with_name("written.json")
    file.write_text(json.dumps([*(json.loads(file.read_text()) if file.exists() else ()), *more]))
    return file


def nothing_is_lost(lab, user, name):
    assert user.does("lost", written(lab, user.does("write", name))) == []


def test_no_node_has_all_of_the_clusters_dns(lab):
    assert len(set(lab.kubectl("-n kube-system get pods -l k8s-app=kube-dns -o jsonpath={..nodeName}").split())) == 2


def test_the_services_work(lab, ada):
    wait_until_healthy(lab)
    nothing_is_lost(lab, ada, "first")
    checks = {one["id"]: one["result"] for one in lab.json("smoke", "--full", timeout=900)["checks"]}
    assert [checks[f"ml-{name}"] for name in ("tracking", "registry", "logins", "queue")] == ["ok"] * 4
    assert lab.json("doctor", "--only", "ml,queue")["findings"] == []
    assert all(one["used"] and one["free"] for one in lab.json("ml", "status")["volumes"])
    assert whole_instances(lab) == 3
    assert lab.on("worker-1", "nsenter -n -t $(pgrep -f '^/garage ') sysctl -n net.ipv4.tcp_retries2") == "6\n"


def test_a_second_sync_deletes_nothing(ada, tmp_path):
    for folder, count in (("train", 200), ("train-aug", 50)):
        (tmp_path / "set" / folder).mkdir(parents=True)
        for number in range(count):
            (tmp_path / "set" / folder / str(number)).write_text(str(number))
    aws = [*install(tmp_path, "awscli"), sys.executable, "-m", "awscli", "s3"]
    for _ in range(2):
        assert ada.run(*aws, "sync", "--quiet", "--delete", tmp_path / "set", "s3://datasets/set/").returncode == 0
    assert len(ada.run(*aws, "ls", "--recursive", "s3://datasets/set/").stdout.splitlines()) == 250
    assert ada.does("presigned", "set/train/7") == "7"


def test_uploads_stop_at_the_limit_and_before_a_disk_is_full(lab, ada, tmp_path):
    def refusal():
        return ada.run(sys.executable, Path(__file__).with_name("ml_client.py"), "upload", file, "large").stderr

    file, quota = tmp_path / "large", "store.buckets()['datasets']['quotas']['maxSize']"
    file.write_bytes(os.urandom(2**20) * 40)
    used = keeper(lab, "sum(one['bytes'] for one in store.buckets().values())")
    configure(lab.config, ml={"volume": f"{used // 2**20 + 20}Mi"})
    up(lab)
    assert "Bucket size quota is reached" in refusal()
    url = f"https://mlflow.{DOMAIN}/api/2.0/mlflow-artifacts/artifacts/0/large"
    upload = f'curl -sk -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD" -T {file} {url}'
    assert "The object store is full" in ada.run("sh", "-c", upload).stdout
    configure(lab.config, ml={"volume": None})
    up(lab)
    require_own_disk(lab, "worker-1")
    free, size = map(int, lab.on("worker-1", "df -B1 --output=avail,size /var/lib | tail -n 1").split())
    try:
        # Well between the two limits, because the node frees and takes some space by itself.
        reserves = Reserves(size, Threshold())
        left = (reserves.uploads + reserves.writes) // 2
        lab.on("worker-1", f"fallocate -l {free - left} /var/lib/filler")
        wait_for(lambda: keeper(lab, quota) < used + 2**20, 60, 3)
        assert "Bucket size quota is reached" in refusal()
        lab.on("worker-1", f"fallocate -l {size // 20} /var/lib/filler-2")
        wait_for(lambda: "not allowed for this key" in refusal(), 60, 3)
    finally:
        lab.on("worker-1", "rm -f /var/lib/filler /var/lib/filler-2")
    wait_for(lambda: not refusal(), 60, 3)


def test_the_logins_of_the_stores_and_the_nodes_are_rotated(lab, ada):
    def status(login):
        url = "http://10.96.0.15:5000/v2/"
        return lab.on("master-1", f"curl -s -o /dev/null -w '%{{http_code}}' -H 'Authorization: {login}' {url}")

    def of_nodes():
        return re.search(r"Basic [^\"]+", lab.on("worker-1", "cat /etc/containerd/certs.d/registry.ml*/hosts.toml"))[0]

    secrets = (
        "-n mlops-ml get secrets database s3 s3-mlflow s3-images garage -o jsonpath='{range .items[*]}{.data} {end}'"
    )
    before, login = lab.kubectl(secrets).split(), of_nodes()
    lab.json("secrets", "rotate", "ml-stores", "--yes", timeout=900)
    wait_until_healthy(lab)
    assert not set(before) & set(lab.kubectl(secrets).split())
    assert (status(login), status(of_nodes())) == ("401", "200")
    names = keeper(lab, "[one['name'] for one in store('ListKeys') if not one['expired']]")
    assert [names.count(f"mlops-infra {name}") for name in ("platform", "mlflow", "images")] == [1, 1, 1]
    nothing_is_lost(lab, ada, "rotated")


def test_a_damaged_instance_is_replaced(lab, ada):
    (command,) = re.findall(r"^    kubectl (.*)", (DOCS / "how-to/object-store.md").read_text(), re.MULTILINE)
    lab.kubectl(command)
    wait_for(lambda: keeper(lab, "store('GetClusterLayout')['version']") == 2, 180, 3)
    wait_for(lambda: whole_instances(lab) == 3, 180, 3)
    nothing_is_lost(lab, ada, "replaced")


def test_no_port_of_the_stores_serves_a_pod_without_a_login(lab):
    command = shlex.join(("python3", "-c", _ANONYMOUS))
    lab.kubectl(f"-n apps run intruder --restart=Never --image=python:3.13-slim --command -- {command}")
    lab.kubectl("-n apps wait pod/intruder --for=jsonpath={.status.phase}=Succeeded --timeout=60s")
    said = lab.kubectl("-n apps logs intruder").split()
    lab.kubectl("-n apps delete pod intruder")
    assert said == ["403"] * 3
    psql = "-n mlops-ml exec -q postgres-1 -- psql -w -h postgres-rw -U ml -c 'select 1' 2>&1 || :"
    assert "no password supplied" in lab.kubectl(psql)


def test_the_tutorial(lab):
    examples = examples_of(DOCS / "tutorials/train-and-serve.md")
    printed = outputs_of(examples, environment=program_on_path(lab), cwd=EXAMPLES / "train-and-serve", timeout=1800)
    wrong = [
        f"$ {example.command}\n--- the page shows\n{example.output}\n--- it printed\n{text}"
        for example, text in zip(examples, printed, strict=True)
        if not matches(masked(example.output), masked(text))
    ]
    assert not wrong, "\n\n".join(wrong)


def test_a_browser_shows_the_runs_after_a_login(lab, ada, tmp_path):
    picture = os.environ.get("MLOPS_INFRA_TEST_SCREENSHOT") or tmp_path / "mlflow.png"
    script = Path(__file__).with_name("ml_browser.py")
    done = ada.run(*install(tmp_path, "playwright"), sys.executable, script, shutil.which("chromium"), picture)
    assert done.returncode == 0, done.stderr[-3000:]


def test_the_commands_that_free_space(lab, ada):
    run = ada.does("deleted_run")
    section = (DOCS / "how-to/ml-data.md").read_text().partition("## Free space")[2]
    for command in re.findall(r"^    kubectl (.*)", section, re.MULTILINE):
        lab.kubectl(command)
    assert ada.does("has_artifact", run) is False
    # The layers of these tests belong to no image.
    file = written(lab)
    file.write_text(json.dumps([one for one in json.loads(file.read_text()) if one[0] != "layer"]))
    nothing_is_lost(lab, ada, "collected")


def test_a_platform_with_a_newer_format_is_not_changed(lab, ada):
    lab.on("master-1", "cp /var/lib/mlops-infra/format /root && echo 99 >/var/lib/mlops-infra/format")
    try:
        for words in (
            "up",
            "up --overwrite",
            "ml apply",
            "access rotate",
            f"access revoke {ada.id}",
            "workers remove worker-2",
        ):
            refused = lab.run("--lab", *words.split(), "--yes")
            assert refused.returncode and "upgrade mlops-infra" in refused.stdout + refused.stderr, words
    finally:
        lab.on("master-1", "cp /root/format /var/lib/mlops-infra")


def test_nothing_is_lost_when_the_primary_loses_power(lab, ada):
    victim, load = primary(lab), ada.start(sys.executable, Path(__file__).with_name("ml_client.py"), "load")
    time.sleep(10)
    lab("lab", "fail", "power", victim)
    try:
        wait_for(lambda: primary(lab) not in ("", victim), 240, 3)
        wait_for(
            lambda: ada.run(sys.executable, Path(__file__).with_name("ml_client.py"), "write", "cut").returncode == 0,
            240,
        )
        assert lab.run("--lab", "ml", "status").returncode == 2
        assert "ml.database" in lab.run("--lab", "--json", "doctor").stdout
    finally:
        load.terminate()
        done = json.loads(load.communicate()[0])
    assert ada.does("lost", written(lab, done["acknowledged"])) == []
    lab("lab", "heal", victim)
    wait_until_healthy(lab)
    # Otherwise the next test may not drain the node of the endpoint's only ready replica.
    lab.kubectl("-n apps rollout status deployment/serve-wine --timeout=280s")


def test_patching_reboots_every_worker(lab, ada):
    for name in WORKERS:
        lab.on(name, "touch /run/reboot-required")
    lab.json("hosts", "patch", *WORKERS, "--yes", timeout=2400)
    wait_until_healthy(lab)
    nothing_is_lost(lab, ada, "patched")


def test_a_dead_worker_is_removed(lab, ada):
    lab("lab", "fail", "power", "worker-3")
    wait_for(lambda: not lab.nodes()["worker-3"], 120, 3)
    wait_for(lambda: primary(lab) not in ("", "worker-3"), 240, 3)
    lab.json("workers", "remove", "worker-3", "--yes", timeout=1500)
    assert YAML().load(lab.config)["ml"]["replicas"] == 3
    assert whole_instances(lab) == 2
    nothing_is_lost(lab, ada, "two-workers")


def test_a_new_worker_gets_the_third_instances(lab, ada):
    configure(lab.config, ml={"replicas": None})
    assert "set `ml.replicas: 3`" in lab.run("--lab", "up", "--yes").stderr
    configure(lab.config, hosts=HOSTS)
    lab("lab", "reset", "worker-3", "--yes")
    up(lab)
    wait_until_healthy(lab)
    wait_for(lambda: whole_instances(lab) == 3, 180, 3)
    nothing_is_lost(lab, ada, "three-again")


def test_services_that_are_switched_off_keep_their_data(lab, ada):
    configure(lab.config, ml=dict.fromkeys(("tracking", "registry", "queue"), False), workbench={"enabled": False})
    assert "the data stays" in lab("--lab", "plan", rc=2)
    up(lab)
    wait_for(lambda: not lab.kubectl("-n mlops-ml get pods -o name"), 120, 2)
    volumes = lab.json("ml", "status")["volumes"]
    assert len(volumes) == 6 and all(lab.on(one["node"], f"ls {one['path']}") for one in volumes)
    configure(lab.config, ml=dict.fromkeys(("tracking", "registry", "queue"), True), workbench={"enabled": True})
    up(lab)
    wait_until_healthy(lab)
    nothing_is_lost(lab, ada, "on-again")


def test_a_backup_brings_all_back_to_bare_hosts(lab, ada):
    configure(lab.config, backup={"copies": [vault(lab.on, address=LB)], "volumes": {"enabled": True}})
    lab("lab", "up", "--yes", timeout=900)  # the mirror gets rclone
    up(lab)
    saved = {one["claim"] for one in lab.json("backup", "volumes")["saved"]}
    assert {name for name in saved if name.startswith("mlops-ml/")} == {"mlops-ml/dump"}
    lab.json("backup", "etcd")
    drill = lab.json("backup", "drill", timeout=900)["ml"]
    assert drill["complete"] and drill["runs"] > 5 and drill["models"] >= 2 and drill["missing"] == []
    assert serves_wine(lab)
    lab("lab", "reset", "master-1", *WORKERS, "--yes", timeout=600)
    done = json.loads(lab.run("--lab", "--json", "backup", "restore", "--yes", timeout=2400).stdout)
    assert done["exit_code"] == (2 if done["doctor"]["findings"] else 0), "only pods that still start may be found"
    assert done["smoke"]["ok"] and "mlops-ml" not in str(done["empty_volumes"]), done
    wait_until_healthy(lab)
    assert ada.does("lost", written(lab)) == []
    wait_for(lambda: serves_wine(lab), 420, 5)


def test_the_stores_go_back_to_their_backup(lab, ada, tmp_path):
    later = tmp_path / "later.json"
    later.write_text(json.dumps(ada.does("write", "later")))
    assert lab.run("--lab", "ml", "restore").returncode != 0, "not without a confirmation"
    interrupted = lab.start("--lab", "ml", "restore", "--yes")
    wait_for(lambda: "garage" not in lab.kubectl("-n mlops-ml get statefulsets"), 300)
    interrupted.send_signal(signal.SIGINT)
    said = interrupted.communicate(timeout=300)[1]
    assert interrupted.returncode == 130 and "Traceback" not in said, said
    lab.json("ml", "restore", "--yes", timeout=1500)
    assert ada.does("lost", later) == json.loads(later.read_text())
    nothing_is_lost(lab, ada, "restored")


def test_garage_gets_only_its_nodes_and_no_disk_that_is_too_small(lab):
    # A replica that moved to the small disk would need room for its packages.
    Member(lab, lab.state / "ada", EXAMPLES / "train-and-serve")("stop", "wine", "--yes")
    workers = HOSTS["workers"]
    small = {"name": "worker-4", "address": "10.119.42.24"}
    configure(lab.config, hosts={"workers": [*workers, small]})
    lab("lab", "up", "--yes", timeout=900)
    up(lab)
    fill_disk(lab, "worker-4", leave=1 / 5)
    refused = lab.run("--lab", "workers", "remove", "worker-3", "--yes")
    assert refused.returncode and "worker-4" in refused.stderr and "has room for only 0.0 GiB" in refused.stderr

    configure(lab.config, ml={"object_store_nodes": {"disk": "large"}})
    assert "but not the labels of `ml.object_store_nodes`" in lab.run("--lab", "up", "--yes").stderr
    configure(lab.config, hosts={"workers": [*(host | {"labels": {"disk": "large"}} for host in workers), small]})
    up(lab)
    lab.json("workers", "remove", "worker-3", "--yes", timeout=1500)
    nodes = lab.kubectl("-n mlops-ml get pods -l app.kubernetes.io/name=garage -o jsonpath={..spec.nodeName}")
    assert sorted(nodes.split()) == ["worker-1", "worker-2"]

    lab.on("worker-4", f"rm {FILLER}")
    configure(lab.config, hosts={"workers": [host | {"labels": {"disk": "large"}} for host in (*workers[:2], small)]})
    up(lab)
    wait_for(lambda: whole_instances(lab) == 3, 300, 5)
