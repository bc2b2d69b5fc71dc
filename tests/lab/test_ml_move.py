"""The only server gets a new address, and keeps a run's results, a schedule and an endpoint."""

import shutil

import pytest
from instances import state_of
from ml_site import EXAMPLES, ml_platform
from platform_lab import wait_for
from workbench_site import ONE_REPLICA, Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.covers("app/restore/move.py", "ui/move.py"),
]

OLD, NEW = "10.119.42.11", "10.119.42.77"
MOVE = ("--lab", "masters", "move", "--yes")


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    def write(lab):
        shutil.copyfile(EXAMPLES / "train-and-serve/cluster.yaml", lab.config)

    with ml_platform(tmp_path_factory.mktemp("move"), write=write) as made:
        yield made


def replace_address(file):
    file.write_text(file.read_text().replace(OLD, NEW))


def test_the_platform_works_at_its_new_address(lab):
    ada = Member.logged_in(lab, "ada")
    run = ada.json("run", "--cpus=0.1", "sh", "-c", "echo kept >outputs/result")["id"]
    ada("run", "--every=@monthly", "--name=monthly", "--cpus=0.1", "true")
    ada.write("index.html", "open")
    ada("serve", *ONE_REPLICA, "--port=8000", "--", "python", "-m", "http.server")
    key = ada("key", "shop").stdout.strip()
    assert "already" in lab.run(*MOVE).stderr

    fingerprint = lab.on("master-1", "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    lab.on("master-1", f"ip address add {NEW}/24 dev eth0")
    for file in (lab.config, state_of(lab.instance) / "lab.json"):
        replace_address(file)
    lab("--lab", "hosts", "trust", "--fingerprint", fingerprint, "--yes")
    assert "still has its old address" in lab.run(*MOVE).stderr
    lab.on("master-1", f"sed -i s/{OLD}/{NEW}/ /etc/systemd/network/10-lab.network; sync")
    lab("lab", "fail", "power", "master-1")
    lab.run("lab", "heal")
    assert OLD not in lab.on("master-1", "ip address")

    refused = lab.run("--lab", "up", "--yes")
    assert refused.returncode and "mlops-infra masters move" in refused.stdout + refused.stderr
    assert f"Replace {OLD} by {NEW} in each kubeconfig" in lab(*MOVE, timeout=1500)
    assert lab.json("plan")["empty"] is True
    assert OLD not in lab.kubectl("get nodes,pods,networkpolicies,endpointslices -A -o yaml")

    replace_address(grant := ada.home.with_name("grant"))
    ada("login", grant)
    ada("pull", run, "--to", "pulled")
    assert (ada.folder / "pulled/result").read_text() == "kept\n"
    wait_for(lambda: ada.call("shop", key=key) == (200, "open"), 120, 3)
    assert "paused" not in ada("ps").stdout
    assert ada("run", "--cpus=0.1", "echo", "again").stdout.endswith("again\n")
