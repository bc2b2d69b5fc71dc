"""`init`, `validate` and `config`, as a person calls them."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from mlops_infra.cli.main import run
from mlops_infra.model.load import load_cluster

EXAMPLE = Path(__file__).parents[3] / "cluster.yaml"
HOSTS = ["--lb", "10.0.0.2", "--master", "m1=10.0.0.3", "--worker", "10.0.0.5"]


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.delenv("MLOPS_INFRA_CONFIG", raising=False)
    monkeypatch.delenv("MLOPS_INFRA_LAB", raising=False)
    return tmp_path


def test_validate_accepts_the_example_and_warns_about_its_age(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["validate", "-c", str(EXAMPLE)]) == 0
    out, err = capsys.readouterr()
    assert "mlops, 1 load balancer, 3 masters, 3 workers" in out
    assert "Kubernetes 1.31 reached its end of life on 2025-11-11" in err


def test_validate_tells_every_mistake_and_exits_with_5(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (here / "cluster.yaml").write_text(
        "name: X\nssh: {usr: a}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\nnetwork:\n  podSubnett: 10.0.0.0/8\n"
    )
    assert run(["validate"]) == 5
    _, err = capsys.readouterr()
    assert "cluster.yaml has 3 problems" in err
    for said in ("cluster.yaml:1:7", "cluster.yaml:2:7", "cluster.yaml:5:3", "did you mean `pod_cidr`?", "^"):
        assert said in err
    assert "Traceback" not in err


def test_validate_knows_which_manifests_are_pinned_for_what_is_installed(
    here: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    hosts = "{masters: [{name: m, address: 10.0.0.1}], workers: [{name: w, address: 10.0.0.2}]}"
    text = f"name: d\nssh: {{user: a}}\nhosts: {hosts}\nlb: {{api_port: 0}}\n"
    text += "versions: {flannel: 0.26.6, metallb: 9.9.9, ingress_nginx: 1.12.1}\ningress: {controller: nginx}\n"
    (here / "cluster.yaml").write_text(text)
    assert run(["validate"]) == 5
    err = capsys.readouterr().err
    assert "cluster.yaml has 4 problems" in err
    assert "Flannel 0.26.6 is not supported by this release of mlops-infra" in err
    assert "(did you mean `0.28.11`? supported: 0.26.7, 0.28.11)" in err
    assert "MetalLB 9.9.9 is not supported by this release of mlops-infra (supported: 0.14.8, 0.15.3, 0.16.2)" in err
    assert (
        "cluster.yaml:5:60: ingress-nginx 1.12.1 is not supported" in err
        and "did you mean `1.11.5`? supported: 1.11.1, 1.11.5" in err
    )
    without = "network: {cni: none}\nmetallb: {enabled: false}\n"
    text = text.replace("controller: nginx", "controller: none")
    (here / "cluster.yaml").write_text(text.replace("lb: {api_port: 0}\n", without))
    assert run(["validate"]) == 0


def test_validate_json_is_one_object(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["validate", "--json", "-c", str(EXAMPLE)]) == 0
    shape = json.loads(capsys.readouterr().out)
    assert shape["cluster"] == "mlops"
    assert shape["warnings"][0]["path"] == "versions.kubernetes"


def test_validate_json_tells_mistakes_as_objects(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (here / "cluster.yaml").write_text("name: d\nssh: {usr: a}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\n")
    assert run(["validate", "--json"]) == 5
    error = json.loads(capsys.readouterr().out)["error"]
    assert error["problems"] == [
        {
            "file": "cluster.yaml",
            "line": 2,
            "column": 7,
            "message": "unknown key `usr` in `ssh`",
            "path": "ssh.usr",
            "offending": "usr",
            "hint": "did you mean `user`?",
        }
    ]
    assert "cluster.yaml:2:7" in error["details"]


def test_without_a_file_every_command_says_how_to_make_one(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["validate"]) == 5
    assert run(["config", "show"]) == 5
    assert capsys.readouterr().err.count("mlops-infra init") == 2


def test_init_from_options_writes_what_validate_accepts(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["init", "--name", "demo", "--user", "me", *HOSTS]) == 0
    assert run(["validate"]) == 0
    assert [h.name for h in load_cluster(here / "cluster.yaml").cluster.all_hosts] == ["lb-1", "m1", "worker-1"]
    assert run(["init", "--name", "demo", "--user", "me", *HOSTS]) == 5
    assert "--force" in capsys.readouterr().err


def test_init_without_hosts_off_a_terminal_is_wrong_usage(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["init", "--user", "me"]) == 64
    assert "--from-ansible" in capsys.readouterr().err


def test_init_from_an_inventory(here: Path) -> None:
    (here / "hosts.ini").write_text("[k8s-masters]\nm1 ansible_host=10.0.0.1 ansible_user=root\n")
    assert run(["init", "--from-ansible", "hosts.ini", "-c", "sub/c.yaml"]) == 0
    assert load_cluster(here / "sub" / "c.yaml").cluster.ssh.user == "root"


@pytest.fixture
def keyboard(monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """Writes to standard input, which is a terminal: off one, nothing is asked."""
    ours, theirs = os.openpty()
    with os.fdopen(theirs, "r") as terminal:
        monkeypatch.setattr("sys.stdin", terminal)
        yield ours
    os.close(ours)


def test_init_on_a_terminal_asks_and_writes_what_validate_accepts(
    here: Path, keyboard: int, capsys: pytest.CaptureFixture[str]
) -> None:
    # The second is the default; that there are masters is insisted on.
    os.write(keyboard, b"My Cluster\ndemo\n\n10.0.0.999\nA_b=10.0.0.2\n")
    os.write(keyboard, b"balancer=10.0.0.2\n\n10.0.0.3, 10.0.0.4 m3=10.0.0.5\n10.0.0.6\n")
    os.write(keyboard, b"worker-9\nworker-1\nhttps://ml\nml.example.org\nhttps://hooks.test/hush\nSlack\n")
    os.write(keyboard, b"backups\nhttps://me:hush@s3.test/all\ns3://\nhttps://s3.test:9000/all/site eu-1\n")
    os.write(keyboard, b"500\n500Gi\n")
    assert run(["init"]) == 0
    said = "".join(capsys.readouterr())
    questions = ["Name of the cluster", "User that SSH logs in as", "Load balancers", "Masters", "Masters", "Workers"]
    places = [said.index(question) for question in questions]
    assert places == sorted(places) and said.count("Masters: addresses") == 2
    assert run(["validate"]) == 0
    cluster = load_cluster(here / "cluster.yaml").cluster
    assert (cluster.name, cluster.ssh.user) == ("demo", "ubuntu")
    assert cluster.ml.tracking and cluster.ingress.domain == "ml.example.org" and cluster.hosts.workers[0].gpu
    assert cluster.ml.volume == "500Gi"
    assert cluster.monitoring.receivers[0].slack.url.env == "SLACK_URL" and "hush" not in said
    s3 = cluster.backup.copies[0].s3
    assert (s3.endpoint, s3.bucket, s3.prefix, s3.region) == ("https://s3.test:9000", "all", "site/", "eu-1")
    hosts = {h.name: h.address for h in cluster.all_hosts}
    assert hosts == {
        "balancer": "10.0.0.2",
        "master-1": "10.0.0.3",
        "master-2": "10.0.0.4",
        "m3": "10.0.0.5",
        "worker-1": "10.0.0.6",
    }


def test_init_asks_only_for_what_no_option_says(here: Path, keyboard: int) -> None:
    os.write(keyboard, b"10.0.0.3\n\n\n\n\n")
    assert (
        run(["init", "--name", "d", "--user", "u", "--lb", "10.0.0.2", "--worker", "10.0.0.4", "--port", "2222"]) == 0
    )
    ssh = load_cluster(here / "cluster.yaml").cluster.ssh
    assert (ssh.user, ssh.port) == ("u", 2222)


@pytest.mark.parametrize("option", [["--port", "2222"], ["--lb", "l=10.0.0.9"], ["--master", "a"], ["--worker", "b"]])
def test_init_does_not_drop_what_contradicts_an_inventory(
    option: list[str], here: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (here / "hosts.ini").write_text("[k8s-masters]\nm1 ansible_host=10.0.0.1 ansible_user=root\n")
    assert run(["init", "--from-ansible", "hosts.ini", *option]) == 64
    assert f"--from-ansible cannot be combined with {option[0]}" in capsys.readouterr().err
    assert not (here / "cluster.yaml").exists()


def test_init_says_which_groups_of_an_inventory_it_left_out(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (here / "hosts.ini").write_text("[masters]\nm1 ansible_host=10.0.0.1 ansible_user=a\n[databases]\ndb1\n")
    assert run(["init", "--from-ansible", "hosts.ini", "--json"]) == 0
    out, err = capsys.readouterr()
    assert json.loads(out) == {"written": "cluster.yaml", "ignored": ["databases"]}
    assert "hosts.ini: db1: not taken from `databases`" in err


def test_config_show_for_the_lab_needs_a_lab(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (here / "cluster.yaml").write_text("name: d\nssh: {user: a}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\n")
    assert run(["config", "show", "--lab"]) == 5
    assert "mlops-infra lab up" in capsys.readouterr().err
    overlay = here / ".mlops-infra" / "lab" / "overlay.yaml"
    overlay.parent.mkdir(parents=True)
    overlay.write_text("host: {time_sync: chrony}\n")
    assert run(["config", "show", "--lab"]) == 0
    assert "time_sync: chrony" in capsys.readouterr().out
    assert run(["config", "show", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["host"]["time_sync"] == "auto"


def test_config_schema_is_json_schema(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["config", "schema"]) == 0
    assert json.loads(capsys.readouterr().out)["$schema"].startswith("https://json-schema.org/")


def test_config_show_tells_which_versions_do_not_follow_kubernetes(
    here: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    text = "name: d\nssh: {user: a}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\n"
    (here / "cluster.yaml").write_text(text + "versions: {kubernetes: 1.36.8, containerd: 2.2.10, flannel: 0.26.7}\n")
    assert run(["config", "show"]) == 0
    out = capsys.readouterr().out
    assert "containerd: 2.2.10 # pinned; 2.3.6 was tested with this Kubernetes" in " ".join(out.split())
    assert out.count("pinned") == 1


@pytest.mark.parametrize("workers", [[], ["--worker", "gpu-2=10.0.0.4", "--gpu", "gpu-2"]])
def test_init_for_gpu_servers_alone_needs_no_edit(here, capsys, workers):
    master = ["--master", "gpu-1=10.0.0.3", "--gpu", "gpu-1", "--backup-to", "nowhere"]
    assert run(["init", "--user", "me", "--ml", "ml.example.com", "--store-size", "2Ti", *master, *workers]) == 0
    assert "nobody can log in" not in capsys.readouterr().err
    cluster = load_cluster(here / "cluster.yaml").cluster
    assert cluster.lb.on_master and not cluster.metallb.enabled
    assert cluster.hosts.masters[0].taints == ()
    assert cluster.ml.volume == "2Ti"
    assert cluster.kubelet.config["singleProcessOOMKill"] is True


@pytest.mark.parametrize(
    "entrance", [["--lb", "10.0.0.2"], ["--pool", "10.0.0.100-110"], ["--external-lb", "10.0.0.2"]]
)
def test_init_puts_no_haproxy_on_a_master_that_has_another_way_in(here, entrance):
    ml = ["--ml", "ml.example.com", "--backup-to", "nowhere"]
    assert run(["init", "--user", "me", *ml, "--master", "10.0.0.3", *entrance]) == 0
    assert not load_cluster(here / "cluster.yaml").cluster.lb.on_master


@pytest.mark.parametrize(
    ("options", "pods", "services"),
    [
        (["--pod-cidr", "172.20.0.0/16", "--service-cidr", "172.21.0.0/20"], "172.20.0.0/16", "172.21.0.0/20"),
        (["--pod-cidr", "10.96.0.0/16"], "10.96.0.0/16", "10.201.0.0/16"),
        (["--service-cidr", "172.21.0.0/20"], "10.244.0.0/16", "172.21.0.0/20"),
    ],
)
def test_init_writes_the_given_ranges_and_keeps_the_other_one_out_of_their_way(here, options, pods, services):
    assert run(["init", "--user", "me", "--master", "10.0.0.3", *options]) == 0
    network = load_cluster(here / "cluster.yaml").cluster.network
    assert (network.pod_cidr, network.service_cidr) == (pods, services)


@pytest.mark.parametrize(
    "options",
    [["--store-size", "1Ti"], *(["--ml", "ml.example.com", "--store-size", size] for size in ("500", "much", "-1Gi"))],
)
def test_init_writes_nothing_with_a_wrong_size_of_the_store(here, options):
    assert run(["init", "--user", "me", "--master", "10.0.0.3", *options]) == 64
    assert not (here / "cluster.yaml").exists()
