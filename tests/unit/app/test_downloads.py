"""What `up` and `upgrade` ask hosts about downloads, and what follows from prepared answers."""

import re
from base64 import b64decode, b64encode
from types import SimpleNamespace

import pytest

from mlops_infra.app import platform as module
from mlops_infra.app import up
from mlops_infra.app.downloads.containerd import nearest_containerd
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.preflight_report import preflight_probes
from mlops_infra.app.site.context import open_site
from mlops_infra.app.upgrade.downloads import download_findings
from mlops_infra.core import ABSENT, API, Facts, Package, PackageFact, Plan, StatFact, System, SystemFact
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.phases.host.distribution_containerd import DISTRIBUTION_CONTAINERD
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.programs import install_phases
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_objects import probe_of
from mlops_infra.testing.transport import FakeTransport
from mlops_infra.transport import Reply
from openpgp_writer import Signer
from reference_platform import runs_as_reference

CONFIG = """\
name: c
ssh: {user: ops}
hosts:
  masters: [{name: m1, address: 10.0.0.11}]
  workers: [{name: w1, address: 10.0.0.21}, {name: w2, address: 10.0.0.22}]
network: {cni: none, policies: false}
metallb: {enabled: false}
ingress: {controller: none}
backup: {schedule: {enabled: false}}
timeouts:
  scale: 2
mirrors:
  apt: [{url: "http://mirror.test/apt", key_file: key.asc}]
  registries: {_default: "http://mirror.test:5000"}
"""
KEY = Signer().public_key()
DEBIAN = SystemFact("debian", "12", "bookworm", "x86_64", "6", "h", "", 4, 1 << 33, 0.0, 2, (), "none")
FILE = StatFact("file", 0o600, "root", "root", 1)


class World:
    """Hosts whose mirror has every image but those in `gone`, and these versions of containerd and Kubernetes."""

    def __init__(self, config):
        self.config, self.joined, self.installed = config, (), {"containerd.io": "1.7.27-1"}
        self.containerd, self.kubernetes, self.gone = ["1.7.27"], ["1.31.4"], ()
        self.images, self.only = set(), None
        self.transport = FakeTransport(default=self.answer)
        self.transport.preconnect = lambda _: None

    def open(self):
        return Platform(open_site(self.config), Request(self.config), self.transport)

    def answer(self, _, stdin):
        script, lines = stdin.decode(), []
        if names := re.search(r"showpkg (.*) 2>", script):
            for name in names[1].split():
                versions = self.containerd if name == "containerd.io" else self.kubernetes
                lines += [f"version {name} {version}-1" for version in versions]
            for version in re.findall(r"--kubernetes-version (\S+)", script):
                lines += [f"image registry.k8s.io/{name}:of-{version}" for name in ("etcd", "coredns/coredns")]
        for number, request in re.findall(r"(?m)^send (\d+) (\S+)", script):
            asked = b64decode(request).decode().split()[1].partition("?")[0]
            image = asked.removeprefix("/v2/").replace("/manifests/", ":")
            self.images.add(image)
            status = 404 if image in self.gone or "/tags/" in image else 200
            lines.append(f"{number} 0 {b64encode(f'HTTP/1.1 {status} x'.encode()).decode()} ")
        return Reply(0, "\n".join((*lines, "end\n")).encode(), "")

    def observation(self):
        """Bare hosts, but for those in `joined`: they have all packages, and the cluster has all objects."""
        context = open_site(self.config)
        resources = [
            r for p in install_phases(context.cluster, phase_context(context)) for s in p.steps for r in s.resources
        ]
        bare = dict.fromkeys((probe for resource in resources for probe in resource.probes()), ABSENT)
        ours = (p for p in bare if isinstance(p, Package) and p not in DISTRIBUTION_CONTAINERD)
        packages = {p: PackageFact(self.installed.get(p.name, "1.31.4-1"), True) for p in ours}
        facts = {
            host.name: Facts(
                {**bare, System(): DEBIAN, **({**packages, JOINED: FILE} if host.name in self.joined else {})}
            )
            for host in context.cluster.nodes
        }
        objects = {probe_of(m): m for r in resources if isinstance(r, ApiObjects) for m in r.manifests}
        of_guards = dict.fromkeys(preflight_probes(context.cluster)[API], ABSENT)
        return Observation(facts, Facts(of_guards | objects if self.joined else {}))

    def engine(self, _transport, _targets, phases, settings, **_):
        seen = self.observation()
        plan = plan_steps(phases, seen, cluster="c", chosen=frozenset(s.id for p in phases for s in p.steps))
        plan = plan if self.only is None else Plan("c", tuple(s for s in plan.steps if s.id.host in self.only))
        return SimpleNamespace(
            settings=settings, observation=seen, plan=lambda **_: plan, close=lambda: None, guard_api=lambda *_: None
        )


@pytest.fixture
def world(tmp_path, monkeypatch):
    (tmp_path / "key.asc").write_bytes(KEY)
    (tmp_path / "cluster.yaml").write_text(CONFIG)
    runs_as_reference(tmp_path / "cluster.yaml")
    made = World(tmp_path / "cluster.yaml")
    monkeypatch.setattr(module, "Engine", made.engine)
    monkeypatch.setattr("mlops_infra.app.preflight_report.judge", lambda *_, **__: ())
    return made


def refusals(findings):
    return {(finding.host, finding.brief) for finding in findings if finding.severity == "refuse"}


def test_a_new_platform_asks_once_for_each_role_and_once_for_all_images(world):
    assert world.open().plan().findings == ()
    assert world.transport.channels == {"m1": 2, "w1": 1}
    assert {"kube-apiserver:v1.31.4", "etcd:3.5.15-0", "coredns/coredns:v1.11.3", "pause:3.10"} <= world.images
    assert {"library/busybox:1.36.1", "grafana/grafana:11.2.0", "prometheus/node-exporter:v1.9.0"} <= world.images


def test_what_is_missing_is_a_problem_of_the_hosts_that_need_it(world):
    world.kubernetes, world.gone = ["1.31.3"], ("etcd:3.5.15-0",)
    proposal = world.open().plan()
    packages = "no repository has the packages kubelet, kubeadm, kubectl 1.31.4"
    etcd = ("m1", "the image registry.k8s.io/etcd:3.5.15-0 cannot be pulled")
    assert refusals(proposal.findings) == {etcd, *((host, packages) for host in ("m1", "w1", "w2"))}
    assert len(proposal.plan.problems) == 4


@pytest.mark.parametrize("changed", [(), ("m1", "w1", "w2", "@api")], ids=["no change", "only settings"])
def test_a_plan_that_downloads_nothing_asks_nothing(world, changed):
    world.joined, world.only = ("m1", "w1", "w2"), changed
    assert world.open().plan().plan.is_empty is not bool(changed)
    assert world.transport.channels == {}


def test_a_new_worker_needs_only_the_images_of_every_node(world):
    world.joined = ("m1", "w1")
    world.open().plan()
    assert world.images == {"kube-proxy:v1.31.4", "pause:3.10", "prometheus/node-exporter:v1.9.0"}
    assert world.transport.channels == {"w2": 2}


def test_the_nearest_containerd_is_planned_and_written_to_the_file_by_up(world, monkeypatch):
    world.containerd = ["1.7.26", "1.7.29", "2.3.6"]
    platform = world.open()
    proposal = platform.plan()
    assert not refusals(proposal.findings) and world.config.read_text() == CONFIG
    assert any("containerd 1.7.27 is not packaged for these hosts, so 1.7.29 is used" in n for n in proposal.plan.notes)

    monkeypatch.setattr(up, "apply_with_restarts", lambda *_, **__: None)
    monkeypatch.setattr(up, "fetch_after", lambda *_: None)
    monkeypatch.setattr(proposal.platform, "status", lambda _: None)
    up.Converge().apply(platform, SimpleNamespace(agreed_before=True, note=lambda _: None), proposal)
    assert open_site(world.config).cluster.versions.containerd == "1.7.29"
    # With the copy of cluster.yaml that masters keep.
    assert world.open().plan().plan.digest() == proposal.plan.digest()


def test_a_containerd_that_the_file_names_is_not_replaced(world):
    world.containerd = ["1.7.29"]
    world.config.write_text(CONFIG + "versions: {containerd: 1.7.27}\n")
    assert ("w2", "no repository has the package containerd.io 1.7.27") in refusals(world.open().plan().findings)


def test_a_new_worker_gets_the_containerd_of_the_others_or_none(world):
    world.joined, world.containerd = ("m1", "w1"), ["1.7.28", "2.3.6"]
    assert refusals(world.open().plan().findings) == {("w2", "no repository has the package containerd.io 1.7.27")}
    world.installed["containerd.io"] = "2.3.6-1"
    proposal = world.open().plan()
    assert not refusals(proposal.findings)
    assert proposal.platform.cluster.versions.containerd == "2.3.6"


@pytest.mark.parametrize(
    ("wanted", "packaged", "nearest"),
    [
        ("2.3.6", "2.3.5 2.3.10 2.3.7 2.4.2", "2.3.7"),
        ("2.3.8", "2.2.6 2.3.5 2.3.6 2.4.2", "2.3.6"),
        ("1.7.27", "1.6.33 2.2.0 2.2.6 2.3.6", "2.2.6"),
        ("2.3.6", "1.7.29 2.2.6 2.99.0 2.3.7~rc.1", ""),
    ],
)
def test_the_nearest_containerd(wanted, packaged, nearest):
    assert nearest_containerd(wanted, packaged.split()) == nearest


def test_an_upgrade_is_checked_for_each_release_and_component(world):
    world.joined, world.kubernetes = ("m1", "w1", "w2"), ["1.34.3", "1.36.8"]
    world.gone = ("etcd:of-v1.34.3", "grafana/grafana:11.9.9")
    found = download_findings(world.open(), world.observation(), ("1.34.3", "1.35.12", "1.36.8"), {"grafana": "11.9.9"})
    assert {brief for _, brief in refusals(found)} == {
        "the image registry.k8s.io/etcd:of-v1.34.3 cannot be pulled",
        "no repository has the packages kubelet, kubeadm, kubectl 1.35.12",
        "no repository has the package containerd.io 2.3.6",
        "the image docker.io/grafana/grafana:11.9.9 cannot be pulled",
    }
    assert "library/busybox:1.36.1" not in world.images
