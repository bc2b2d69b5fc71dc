"""Backups of volumes on real hosts, to a destination on the load balancer.

Each test uses the platform as the last one left it. The last ones remove workers and the whole platform.
"""

import json
import signal

import pytest
from failure_site import WORKERS, configure, database, vault
from platform_lab import wait_for
from test_restore import STORE_PORT, bucket

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.covers("app/volumes", "app/restore", "phases/volumes.py", "templates/backup"),
]

CLAIM = "shop/data-orders-0"
FILL = "mkdir -p /data/a; seq 50000 >/data/a/rows; chown 999 /data/a/rows; ln -s a/rows /data/link; chmod 750 /data"
STATE = "cd /data; sha256sum a/rows dump; stat -c '%n %u %a' . a/rows; readlink link"


@pytest.fixture(scope="module")
def site(shipped):
    before = shipped.config.read_text()
    configure(shipped.config, backup={"copies": [vault(shipped.on)], "volumes": {"enabled": True}, "keep": 2})
    shipped.json("up", "--yes", "--no-smoke")
    shipped.on("master-1", database("orders", node="worker-3", hook="wc -l </data/a/rows >/data/dump"))
    inside(shipped, FILL)
    yield shipped
    shipped.config.write_text(before)
    shipped("lab", "reset", "--yes", timeout=900)


def inside(lab, script):
    return lab.kubectl(f'-n shop exec orders-0 -- sh -c "{script}"')


def homes(lab):
    return {f"{one['namespace']}/{one['name']}": one["node"] for one in lab.json("storage", "status")["claims"]}


def snapshots(lab):
    return [one["snapshot"] for one in lab.json("backup", "list")["volumes"] if one["claim"] == CLAIM]


def wait_for_data(lab, state, node):
    asked = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n shop"
    wait_for(lambda: lab.on("master-1", f'{asked} exec orders-0 -- sh -c "{STATE}"', check=False) == state, 120, 2)
    assert lab.kubectl("-n shop get pod orders-0 -o jsonpath={.spec.nodeName}") == node


def test_selected_volumes_are_saved_after_their_command(site):
    done = site.json("backup", "volumes")
    assert CLAIM in {one["claim"] for one in done["saved"]}
    assert not [one for one in done["saved"] if "prometheus" in one["claim"]] + done["problems"]
    assert inside(site, "cat /data/dump") == "50000\n"
    assert site.on("worker-3", "ls /etc/mlops-infra/volumes /run/mlops-infra-volumes.????????????", check=False) == ""
    assert site.json("plan")["empty"]


def test_a_bucket_is_a_destination_too(site, tmp_path):
    keys = {"access_key": {"file": "access-key"}, "secret_key": {"file": "secret-key"}}
    cloud = {"endpoint": f"http://10.110.190.1:{STORE_PORT}", "bucket": "bundles", "prefix": "site 1/", **keys}
    before = site.config.read_text()
    with bucket(site, tmp_path) as stored:
        configure(site.config, backup={"copies": [{"name": "cloud", "s3": cloud}]})
        assert CLAIM in {one["claim"] for one in site.json("backup", "volumes")["saved"]}
        assert len(snapshots(site)) == 1 and (stored / "site 1/volumes-mlops/config").exists()
    site.config.write_text(before)


def test_a_dead_destination_and_ctrl_c_lose_nothing(site):
    before = snapshots(site)
    site.on("lb-1", "mv /usr/lib/openssh/sftp-server /root/")
    assert site.json("backup", "volumes", rc=1)["problems"]
    found = json.loads(site.run("--lab", "--json", "doctor", "--only", "backup").stdout)["findings"]
    assert homes(site)[CLAIM] in {one["host"] for one in found if one["check"] == "backup.volumes"}
    site.on("lb-1", "mv /root/sftp-server /usr/lib/openssh/")
    inside(site, "head -c 600000000 /dev/urandom >/data/large")
    child, node = site.start("--lab", "backup", "volumes"), homes(site)[CLAIM]
    wait_for(lambda: bool(site.on(node, f"pgrep -f 'restic .*--tag [s]{CLAIM[1:]}'", check=False)), 60, 0.1)
    child.send_signal(signal.SIGINT)
    child.communicate(timeout=30)
    assert (child.returncode, site.on(node, "pgrep restic", check=False)) == (130, "")
    inside(site, "rm /data/large")
    assert snapshots(site) == before
    assert site.on("lb-1", "ls /srv/vault/volumes-mlops/locks") == ""


def test_the_timer_saves_and_removes_old_snapshots(site):
    before = snapshots(site)
    configure(site.config, backup={"schedule": {"enabled": True, "calendar": "2099-01-01", "delay": "1s"}})
    site.json("up", "--yes", "--no-smoke")
    for node in (homes(site)[CLAIM], homes(site)[CLAIM], "worker-1"):
        site.on(node, "systemctl start mlops-infra-volumes")
    assert len(after := snapshots(site)) == 2 and not {*before} & {*after}


def test_the_drill_restores_and_compares(site):
    site.json("backup", "etcd")
    tried = site.json("backup", "drill", "--volume", CLAIM)["volume"]
    assert (tried["files"], tried["different"]) == (2, 0) and tried["same"] >= 1


def test_a_volume_comes_back_in_its_place(site):
    state, node = inside(site, STATE), homes(site)[CLAIM]
    inside(site, "echo ruined >/data/a/rows")
    done = site.json("backup", "restore-volume", CLAIM, "--yes")
    wait_for_data(site, state, node)
    assert site.on(node, f"cat {done['earlier_data']}/a/rows") == "ruined\n"


def test_volumes_move_with_their_last_changes_when_a_worker_is_removed(site):
    inside(site, "echo late >>/data/a/rows")
    state, node = inside(site, STATE), homes(site)[CLAIM]
    target = site.run("--lab", "workers", "remove", node, "--yes").stderr.split("--move-volumes-to ")[1].split()[0]
    site.json("workers", "remove", node, "--move-volumes-to", target, "--yes", timeout=900)
    wait_for_data(site, state, target)
    assert node not in homes(site).values()


def test_all_comes_back_on_bare_hosts(site):
    """The newest snapshot of CLAIM is from the node that it has left; that of the other claim is from its own."""
    other = "shop/data-users-0"
    site.on("master-1", database("users", hook="echo kept >/data/word"))
    configure(site.config, backup={"volumes": {"claims": [other]}})
    site.json("backup", "volumes")
    configure(site.config, backup={"volumes": {"claims": []}})
    state, node = inside(site, STATE), homes(site)[CLAIM]
    site.json("backup", "etcd")
    site("lab", "reset", "--yes", *site.nodes(), timeout=900)
    done = json.loads(site.run("--lab", "--json", "backup", "restore", "--yes", timeout=1800).stdout)
    assert {CLAIM, other} <= {one["claim"] for one in done["volumes"]}
    assert all("prometheus" in name for name in done["empty_volumes"])
    wait_for_data(site, state, node)
    site.kubectl("-n shop wait --for=condition=Ready pod/users-0 --timeout=90s")
    assert site.kubectl("-n shop exec users-0 -- cat /data/word") == "kept\n"
    site.kubectl("-n shop delete statefulset/users pvc/data-users-0")


def test_a_volume_comes_back_on_another_node_when_its_own_is_dead(site):
    state, node = inside(site, STATE), homes(site)[CLAIM]
    site("lab", "fail", "power", node)
    wait_for(lambda: not site.nodes()[node], 90, 2)
    target = site.json("backup", "restore-volume", CLAIM, "--yes")["to"]
    assert target in {*WORKERS} - {node}
    wait_for_data(site, state, target)
    # One worker runs no second Prometheus, so a claim that replaces its lost one waits for another node.
    second = "" if homes(site)["monitoring/prometheus-2"] == node else target
    site.json("workers", "remove", node, "--allow-volume-loss", "--yes", timeout=900)
    of_monitoring = {claim: home for claim, home in homes(site).items() if claim.startswith("monitoring/")}
    assert of_monitoring == {"monitoring/prometheus": target, "monitoring/prometheus-2": second}
