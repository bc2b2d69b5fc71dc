"""The one server of `make demo-ml` gets other ways in and a worker, and keeps its URLs, its grants and its data.

Each test uses the platform as the last one left it.
"""

import json
import re
import shutil
import subprocess

import httpx
import pytest
from failure_site import configure
from ml_site import DOMAIN, EXAMPLES, LB, ml_platform, program_on_path, up, wait_until_healthy
from platform_lab import wait_for
from workbench_site import Member, serves_wine

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "examples/train-and-serve", "model/entrance.py", "phases/lb/phase.py", "phases/passes/compact.py"
    ),
]

MASTER = "10.119.42.11"
POOL = "10.119.42.100"


def as_the_demo(lab):
    shutil.copyfile(EXAMPLES / "train-and-serve/cluster.yaml", lab.config)


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    with ml_platform(tmp_path_factory.mktemp("growth"), write=as_the_demo) as made:
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    """The tutorial's user, who has trained and served its model."""
    subprocess.run([EXAMPLES / "train-and-serve/demo.sh"], env=program_on_path(lab), check=True)
    return Member(lab, lab.state / "ada", EXAMPLES / "train-and-serve")


def pods_of_coredns(lab):
    return lab.kubectl("-n kube-system get deployment coredns -o jsonpath={.status.readyReplicas}")


def status_at(lab, address):
    """The status with which MLflow's name is answered at this address; 000 if nothing listens there."""
    name = f"mlflow.{DOMAIN}"
    options = ("-sk", "-o", "/dev/null", "-w", "%{http_code}", "--resolve", f"{name}:443:{address}")
    return lab.run("lab", "curl", "--", *options, f"https://{name}/health").stdout


def add_to_the_lab(lab, **changes):
    configure(lab.config, **changes)
    lab("lab", "up", "--yes", "--minimal-mirror", timeout=1800)


def test_one_server_answers_on_its_own_ports(lab, ada):
    assert serves_wine(lab)
    assert status_at(lab, MASTER) == "200"
    assert pods_of_coredns(lab) == "1"
    (haproxy,) = lab.json("status")["lb"]
    assert {one["backend"]: one["status"] for one in haproxy["backends"]} == {
        "ingress-http": "UP",
        "ingress-https": "UP",
    }


@pytest.fixture
def printed_for_the_browser(lab, ada):
    """What `make demo-ui` prints after the demo's last step. It runs until the test's end."""
    environment = program_on_path(lab)
    sweep = subprocess.check_output([ada.folder / "activity.sh"], env=environment, text=True).splitlines()[2]
    command = ["bash", "-c", ". ./lab.sh && exec python browse.py"]
    with subprocess.Popen(command, cwd=ada.folder, env=environment, stdout=subprocess.PIPE, text=True) as relays:
        try:
            printed = ""
            for line in relays.stdout:
                printed += line
                if "curl" in line:
                    break
            yield printed
        finally:
            relays.terminate()
            ada("stop", sweep, "--yes")


def test_the_page_mlflow_and_the_endpoint_open_on_this_machine_alone(printed_for_the_browser):
    printed = printed_for_the_browser
    page, mlflow, endpoint = re.findall(r"http://127.0.0.1:\d+", printed)[:3]
    listening = subprocess.check_output(["ss", "-Hltn"], text=True)
    for url in (page, mlflow, endpoint):
        assert re.findall(rf"(\S+):{url.rpartition(':')[2]} ", listening) == ["127.0.0.1"]
    assert "predictions" in subprocess.check_output(["bash", "-c", printed.splitlines()[-1]], text=True)

    token = {"Authorization": "Bearer " + re.search(r"#token=(\S+)", printed)[1]}
    login = re.search(r"user (\S+), password (\S+)", printed).groups()
    with httpx.Client(trust_env=False, timeout=60) as browser:
        assert mlflow in browser.get(f"{page}/api/grant", headers=token).text
        wait_for(lambda: re.search(r'"place": ?1', browser.get(f"{page}/api/queue", headers=token).text), 180, 3)

        def search(**options):
            return browser.post(f"{mlflow}/ajax-api/2.0/mlflow/experiments/search", json={"max_results": 9}, **options)

        assert "digits" in search(auth=login, headers={"Origin": mlflow}).text
        assert search().status_code == 401
        assert search(auth=login, headers={"Origin": "http://other.test"}).status_code == 403
        assert search(auth=login, headers={"Host": "other.test"}).status_code == 400
        assert browser.post(f"{endpoint}/invocations").status_code == 401


def test_doctor_finds_and_repairs_a_stopped_haproxy(lab):
    lab.on("master-1", "systemctl stop haproxy")
    findings = json.loads(lab.run("--lab", "--json", "doctor", "--only", "lb").stdout)["findings"]
    assert [one["check"] for one in findings] == ["lb.haproxy"]
    lab("--lab", "doctor", "--only", "lb", "--fix", "--yes")
    assert status_at(lab, MASTER) == "200"


def test_an_address_of_a_pool_can_take_the_place_of_haproxy(lab, ada):
    add_to_the_lab(
        lab,
        lb={"on_master": False},
        metallb={"enabled": True, "pool": [f"{POOL}-10.119.42.110"]},
        versions={"metallb": "0.16.2"},
    )
    assert lab.json("up", "--yes", "--no-smoke", timeout=900)["next_steps"]["dns_record"].endswith(POOL)
    assert status_at(lab, MASTER) == "000"
    assert lab.on("master-1", "systemctl is-enabled haproxy", check=False) == "disabled\n"
    wait_for(lambda: serves_wine(lab), 60, 3)


def test_haproxy_is_refused_while_another_server_has_its_port(lab):
    configure(lab.config, lb={"on_master": True})
    lab.on("master-1", "systemd-run --unit=other --collect systemd-socket-activate --listen=443 --accept cat")
    refused = lab.run("--lab", "up", "--yes")
    lab.on("master-1", "systemctl stop other")
    assert refused.returncode != 0 and "port 443 is in use" in refused.stdout + refused.stderr
    up(lab)
    assert status_at(lab, MASTER) == "200"


def test_a_worker_and_a_load_balancer_join(lab, ada):
    hosts = {"workers": [{"name": "worker-1", "address": "10.119.42.21"}], "lb": [{"name": "lb-1", "address": LB}]}
    add_to_the_lab(lab, hosts=hosts)
    done = lab.json("up", "--yes", timeout=1500)
    assert done["smoke"]["ok"] and done["next_steps"]["dns_record"] == f"*.{DOMAIN}. IN A {LB}"
    wait_until_healthy(lab)
    assert pods_of_coredns(lab) == "2"
    assert status_at(lab, MASTER) == status_at(lab, LB) == "200"
    wait_for(lambda: serves_wine(lab), 120, 3)
    assert "version 2 has" in ada("run", "--", "python", "train.py").stdout


def test_the_master_stops_serving_when_the_key_is_removed(lab, ada):
    configure(lab.config, lb={"on_master": None})
    up(lab)
    assert status_at(lab, MASTER) == "000"
    assert serves_wine(lab)
