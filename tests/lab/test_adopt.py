"""Adopts a cluster that was built with commands typed by hand: what serves stays as it is until it is handed over.

The tests of this module depend on each other: each uses the cluster as the previous one left it.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from shlex import quote

import pytest
from instances import free_instance
from platform_lab import PlatformLab, wait_for

from mlops_infra.mirror import default_directory
from mlops_infra.model.sections.versions import Versions
from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(3000),
    pytest.mark.long,
    pytest.mark.covers("app/init/existing", "phases/adopted.py", "phases/kubeadm", "phases/running_versions.py"),
]

MIRROR, BALANCER, MASTER, WORKER, LATER = (f"10.119.8.{number}" for number in (1, 10, 11, 12, 13))
MACHINES = f"""\
name: machines
ssh: {{user: ubuntu}}
hosts:
  lb: [{{name: front, address: {BALANCER}}}]
  masters: [{{name: alpha, address: {MASTER}}}]
  workers: [{{name: beta, address: {WORKER}}}, {{name: gamma, address: {LATER}}}]
"""
SETTINGS = "monitoring: {enabled: false}\n"
SHOP = """\
export KUBECONFIG=/etc/kubernetes/admin.conf
kubectl label node beta rack=r1
kubectl -n kube-system create service nodeport shop --tcp=9153:9153 --node-port=30080
kubectl -n kube-system patch service shop -p '{"spec": {"selector": {"app": null, "k8s-app": "kube-dns"}}}'
"""
"""An add-on of its own. CoreDNS has an HTTP endpoint, so it needs no image."""
STATE = """\
cat /etc/hosts /etc/containerd/config.toml /etc/haproxy/haproxy.cfg /var/lib/kubelet/config.yaml \
  /var/lib/kubelet/kubeadm-flags.env /etc/kubernetes/manifests/*.yaml /etc/kubernetes/pki/apiserver.crt \
  2>/dev/null | sha256sum
systemctl show -p ExecMainStartTimestampMonotonic containerd kubelet haproxy
for name in kube-apiserver etcd flanneld kube-proxy; do pgrep -x "$name" || :; done
"""
"""What serves on a host: its files, and which processes run."""


@dataclass(frozen=True)
class Company:
    """`machines` starts and stops the hosts; `platform` is what mlops-infra makes of them."""

    machines: PlatformLab
    platform: PlatformLab

    def state(self) -> dict[str, str]:
        return {host: self.machines.on(host, STATE) for host in ("front", "alpha", "beta")}

    def shop(self) -> str:
        """The HTTP status of the add-on, as its clients see it through HAProxy."""
        url = f"http://{BALANCER}/metrics"
        words = ["ip", "netns", "exec", f"lab{self.machines.instance}-net", "curl", "-s", "-m", "20", "-o", "/dev/null"]
        return subprocess.run([*words, "-w", "%{http_code}", url], capture_output=True, text=True, check=False).stdout

    def edit(self, *changes: tuple[str, str]) -> None:
        text = self.platform.config.read_text()
        for old, new in changes:
            assert old in text, text
            text = text.replace(old, new)
        self.platform.config.write_text(text)


@pytest.fixture(scope="module")
def company(tmp_path_factory: pytest.TempPathFactory, can_have_a_lab: None) -> Iterator[Company]:
    directory, instance = tmp_path_factory.mktemp("company"), free_instance("d")
    (directory / "machines.yaml").write_text(pinned_text(MACHINES))
    machines = PlatformLab(directory / "machines.yaml", instance)
    try:
        machines("lab", "up", "--install", "--yes", timeout=3000)
        _type(machines)
        yield Company(machines, PlatformLab(directory / "cluster.yaml", instance))
    finally:
        machines.run("lab", "down")


def _type(machines: PlatformLab) -> None:
    given = {
        "MIRROR": MIRROR,
        "ENDPOINT": "k8s.example.test",
        "BALANCER": BALANCER,
        "MASTER": MASTER,
        "WORKER": WORKER,
        "KEY": (machines.state / "apt-key.asc").read_text(),
    }
    before = "".join(f"export {name}={quote(value)}\n" for name, value in given.items())
    script = Path(__file__).with_name("typed_by_hand.sh").read_text()

    def on(host: str, what: str) -> None:
        machines.on(host, f"{before}set -- {what}\n{script}")

    with ThreadPoolExecutor() as pool:
        list(pool.map(on, ("front", "alpha", "beta"), ("balance", "prepare", "prepare")))
    on("alpha", "init")
    manifest = default_directory() / f"files/flannel/v{Versions().flannel}/kube-flannel.yml"
    flannel = manifest.read_text().replace("10.244.0.0/16", "10.42.0.0/16")
    machines.on("alpha", f"{SHOP.splitlines()[0]}\nkubectl apply -f - <<'END'\n{flannel}\nEND\n")
    on("beta", "join")
    machines.on("alpha", SHOP)
    wait_for(lambda: all(machines.nodes("alpha").values()), 300)


def test_the_file_describes_what_is_there(company: Company) -> None:
    login = ("--user", "ubuntu", "--identity", str(company.machines.state / "id_ed25519"))
    done = company.platform.run("--lab", "init", "--from-cluster", MASTER, *login)
    assert done.returncode == 0, done.stderr
    assert "port 5432 of HAProxy" in done.stderr
    text = company.platform.config.read_text()
    for part in ("endpoint: k8s.example.test", "pod_cidr: 10.42.0.0/16", f"external: {BALANCER}", "rack: r1"):
        assert part in text
    # With the versions of the add-ons that the lab's mirror has.
    company.platform.config.write_text(pinned_text(text + SETTINGS))


def test_nothing_is_changed_without_adopt(company: Company) -> None:
    done = company.platform.run("--lab", "up", "--yes")
    assert done.returncode == 1
    assert "plan --adopt" in done.stderr
    assert company.machines.on("alpha", "ls /var/lib/mlops-infra 2>/dev/null || :") == ""


def test_adopting_adds_what_is_missing_and_restarts_nothing(company: Company) -> None:
    wait_for(lambda: company.shop() == "200")
    before = company.state()
    plan = company.platform.json("plan", "--adopt", rc=2)
    assert not [change for step in plan["steps"] for change in step["changes"] if change["disruptive"]]
    assert any("stays as it is: file /etc/containerd/config.toml" in note for note in plan["notes"])
    company.platform("--lab", "up", "--adopt", "--yes", timeout=1300)
    assert company.state() == before
    assert company.shop() == "200"
    assert company.platform.json("plan")["empty"]
    kubeconfig = (company.platform.state / "kubeconfig").read_text()
    ask = f"printf %s {quote(kubeconfig)} >/root/k; kubectl --kubeconfig /root/k get nodes"
    assert "alpha" in company.machines.on("beta", ask)


def test_a_new_worker_joins_the_adopted_cluster(company: Company) -> None:
    before = company.state()
    company.edit(("  workers:\n", f"  workers:\n    - {{name: gamma, address: {LATER}}}\n"))
    company.platform.up()
    assert company.machines.nodes("alpha") == {"alpha": True, "beta": True, "gamma": True}
    assert company.state() == before
    assert company.platform.json("plan")["empty"]
    # Only the hosts that were there run systemd-resolved. An upgrade by hand gives gamma their configuration again.
    company.machines.on("gamma", "kubeadm upgrade node phase kubelet-config && systemctl restart kubelet")
    assert company.platform.json("smoke")["ok"]


def test_all_of_it_can_be_handed_over(company: Company) -> None:
    company.edit(
        (", adopted: true", ""),
        ("hosts:\n", f"hosts:\n  lb:\n    - {{name: front, address: {BALANCER}}}\n"),
        (f"  external: {BALANCER}\n", ""),
    )
    refused = company.platform.run("--lab", "up", "--yes")
    assert refused.returncode == 1
    assert "--replace front" in refused.stderr
    company.platform("--lab", "up", "--replace", "front", "--yes", timeout=1300)
    assert "Written by hand" not in company.machines.on("front", "cat /etc/haproxy/haproxy.cfg")
    assert company.shop() == "200"
    assert company.platform.json("plan")["empty"]
