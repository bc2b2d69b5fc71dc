"""What leaves cluster.yaml leaves the platform: each optional setting is taken out again."""

from __future__ import annotations

import copy
import json
import typing
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel

from mlops_infra.addons.monitoring.alertmanager import secret_name
from mlops_infra.core import ABSENT, API, Facts, PutFile, Resource, Secret, System, SystemFact
from mlops_infra.engine.manifest import manifest_change
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import BackupInputs, MonitoringInputs, PhaseContext
from mlops_infra.phases.lb.keepalived import VipGone
from mlops_infra.phases.programs import install_phases
from mlops_infra.resources import ApiObjects, Removals
from mlops_infra.resources.api_inventory import Owned
from mlops_infra.resources.api_leaves import differences
from mlops_infra.resources.removals import MANIFEST, files_written

SSH = {
    "address": "198.51.100.7",
    "user": "backup",
    "directory": "/srv/b",
    "identity": "key",
    "host_key": "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBq5VqgLJQcDxJ0gxnLsM8oXh1yGzNtwFkVtPm1Xhb1V",
}
VALUE = {"value": "s"}
S3 = {"bucket": "bbb", "region": "eu-west-1", "access_key": VALUE, "secret_key": VALUE, "ca_file": "ca"}
COPIES = [{"name": "far", "ssh": SSH}, {"name": "cloud", "s3": S3}]
WATCH = {"enabled": True}
RECEIVER = {"name": "team", "watchdog": True, "webhook": {"url": {"value": "https://hooks.example.org/x"}}}
HOSTS = {
    "lb": [{"name": "lb-1", "address": "10.0.0.1", "interface": "eth0"}],
    "masters": [{"name": "master-1", "address": "10.0.0.11"}],
    "workers": [{"name": "worker-1", "address": "10.0.0.21"}],
}
SYSTEM = SystemFact("debian", "13", "trixie", "amd64", "6.12", "h", "m", 2, 1 << 32, 0.0, 2, (), "")
APT = [{"name": "mirror", "url": "http://10.0.0.9/deb", "key_file": "k.asc"}]

SETTINGS: Mapping[str, dict[str, Any]] = {
    "backup.copies": {"backup": {"schedule": {"enabled": True}, "copies": COPIES}},
    "backup.copies.s3.ca_file": {"backup": {"schedule": {"enabled": True}, "copies": [{"name": "cloud", "s3": S3}]}},
    "backup.schedule": {"backup": {"schedule": {"enabled": True}}},
    "backup.volumes": {"backup": {"schedule": {"enabled": True}, "copies": COPIES, "volumes": {"enabled": True}}},
    "monitoring.login": {"monitoring": {**WATCH, "login": {"enabled": True}}},
    "monitoring.grafana.volume": {"monitoring": {**WATCH, "grafana": {"volume": "1Gi"}}},
    "ingress.domain": {"ingress": {"domain": "ml.example.org"}, "monitoring": {"login": {"enabled": True}}},
    "backup.remove_by_age": {"backup": {"schedule": {"enabled": True}, "keep_days": 9, "remove_by_age": True}},
    "containerd.max_open_files": {"containerd": {"max_open_files": 1048576}},
    "host.chrony_options": {"host": {"time_sync": "chrony", "chrony_options": "-F 1"}},
    "host.http_proxy": {"host": {"http_proxy": "http://10.0.0.9:3128"}},
    "host.https_proxy": {"host": {"https_proxy": "http://10.0.0.9:3128"}},
    "host.modules": {"host": {"modules": ["dm_crypt"]}},
    "host.sysctls": {"host": {"sysctls": {"vm.swappiness": "1"}}},
    "host.time_servers": {"host": {"time_sync": "timesyncd", "time_servers": ["10.0.0.9"]}},
    "lb.on_master": {"lb": {"on_master": True}},
    "lb.vip": {"lb": {"vip": {"address": "10.0.0.5"}}},
    "metallb.pools": {"metallb": {"pools": {"a": ["10.0.1.1-10.0.1.9"]}}},
    "mirrors.apt": {"mirrors": {"apt": APT}},
    "mirrors.credentials": {"mirrors": {"apt": APT, "credentials": {"10.0.0.9": {"user": "u", "password": VALUE}}}},
    "mirrors.registries": {"mirrors": {"registries": {"docker.io": "http://10.0.0.9:5000"}}},
    "logging": {"logging": {"store": "victorialogs"}},
    "ml.folders": {"ml": {"folders": [{"name": "sets", "nfs": "nas.example.org:/sets"}]}},
    "ml.shared": {"ml": {"shared": {"nfs": "nas.example.org:/ml"}}},
    "monitoring.dashboards": {"monitoring": {**WATCH, "dashboards": ["own.json"]}},
    "monitoring.receivers": {"monitoring": {**WATCH, "receivers": [RECEIVER]}},
    "monitoring.rules": {"monitoring": {**WATCH, "rules": ["own.yaml"]}},
    "monitoring.scrape": {"monitoring": {**WATCH, "scrape": [{"name": "nas", "targets": ["10.0.0.9:9100"]}]}},
    "security": {"security": {"firewall": True}},
}


def without(given: dict[str, Any], setting: str) -> dict[str, Any]:
    """`given` without this setting, in each item of a list on the way."""
    rest = copy.deepcopy(given)
    places, (*parents, last) = [rest], setting.split(".")
    for name in parents:
        found = [place[name] for place in places]
        places = [item for one in found for item in (one if isinstance(one, list) else [one])]
    for place in places:
        del place[last]
    return rest


class Declared:
    """What a cluster.yaml declares."""

    def __init__(self, cluster: Cluster, context: PhaseContext) -> None:
        authorities = {f"{c.name}/ca": "CA" for c in cluster.backup.copies if c.s3 and c.s3.ca_file}
        given = replace(
            context,
            mirror_logins=dict.fromkeys(cluster.mirrors.credentials or (), Secret("u:p")),
            monitoring=MonitoringInputs(
                Secret("g"), {secret_name(r, "webhook"): Secret("https://x") for r in cluster.monitoring.receivers},
                dict.fromkeys(cluster.monitoring.rules, "groups: []\n"),
                dict.fromkeys(cluster.monitoring.dashboards, "{}"),
            ),
            backup=BackupInputs(("age1",), defaultdict(lambda: Secret("s")), authorities, b"tar"),
        )  # fmt: skip
        self.resources: dict[str, list[Resource]] = defaultdict(list)
        for step in (step for phase in install_phases(cluster, given) for step in phase.steps):
            self.resources[step.host] += step.resources

    def files(self, host: str) -> dict[str, Any]:
        return {path: sha256 for r in self.resources[host] for path, sha256 in files_written(r).items()}

    def objects(self) -> Iterator[tuple[Owned, str, Mapping[str, Any]]]:
        for resource in self.resources[API]:
            if isinstance(resource, ApiObjects):
                yield from ((Owned.of(m), resource.inventory, m) for m in resource.manifests)

    def text(self) -> str:
        return repr([self.files(host) for host in self.resources] + [manifest for _, _, manifest in self.objects()])


OFF: Mapping[str, dict[str, Any]] = {
    "firewall": {"security": {"firewall": False}},
    "ingress": {"ingress": {"controller": "none"}},
    "metallb": {"metallb": {"enabled": False}},
    "metrics": {"metrics": {"enabled": False}},
    "monitoring": {"monitoring": {"enabled": False}},
    "storage": {"storage": {"class": "none"}},
    "unattended_upgrades": {"host": {"unattended_upgrades": "leave"}},
}
"""Components that are on by default, switched off."""

STAYS = (
    "host.extra_packages", "host.modules", "hosts.labels", "hosts.taints", "kubeadm.cert_sans", "kubeadm.etcd_args",
    "kubeadm.extra_volumes", "lb.ingress.proxy_protocol", "hosts.gpu", "addons", "ml", "workbench", "teams",
    "containerd.allow_signals", "access.confine_pods",
)  # fmt: skip
"""What a host or the cluster keeps, at least for a while: the page about resources gives the reasons."""

MERGED = ("kubeadm", "kubelet")
"""Settings among those of kubeadm: test_settings.py takes them out again."""

CONTENT = (
    "backup.directory", "backup.recipients", "containerd.config", "control_plane_endpoint", "host.no_proxy",
    "host.skip_sysctls", "compact", "host.accept_expired_keys", "backup.nowhere",
    "hosts", "ingress", "lb.external", "lb.stats", "metallb.pool", "mirrors.files", "mirrors.image_digests",
    "monitoring.allow_from", "monitoring.grafana", "network", "security.allow_from", "ssh",
)  # fmt: skip
"""They only change the content of files and objects that are declared in any case, or act on the workstation."""


@pytest.mark.parametrize("setting", SETTINGS)
def test_what_leaves_the_file_leaves_the_platform(
    make: Callable[..., Cluster], context: PhaseContext, setting: str
) -> None:
    given = {"hosts": HOSTS, **SETTINGS[setting]}
    leaves_nothing(Declared(make(**given), context), Declared(make(**without(given, setting)), context))


@pytest.mark.parametrize("component", OFF)
def test_a_component_that_is_switched_off_leaves_the_platform(
    make: Callable[..., Cluster], context: PhaseContext, component: str
) -> None:
    everything = {"hosts": HOSTS, "security": {"firewall": True}, "metallb": {"pool": ["10.0.1.1-10.0.1.9"]}}
    leaves_nothing(Declared(make(**everything), context), Declared(make(**{**everything, **OFF[component]}), context))


def leaves_nothing(old: Declared, new: Declared) -> None:
    """A platform that was made from `old` becomes one that `new` makes from bare hosts."""
    assert old.text() != new.text(), "the setting has an effect"
    for host in old.resources.keys() - {API}:
        (record,) = manifest_change(Facts(), old.resources[host], run_id="r", cluster="c").actions
        assert isinstance(record, PutFile)
        facts = Facts({MANIFEST: record.content.decode()})
        gone = {path for r in new.resources[host] if isinstance(r, Removals) for path in r.paths(facts)}
        gone |= {p for r in new.resources[host] if isinstance(r, Removals) for p in r.declared - new.files(host).keys()}
        gone |= (
            {"/etc/keepalived/keepalived.conf"} if any(isinstance(r, VipGone) for r in new.resources[host]) else set()
        )
        assert old.files(host).keys() - gone <= new.files(host).keys(), host
        assert not gone & new.files(host).keys(), "nothing that is declared is removed"
    inventories = {r.inventory for r in new.resources[API] if isinstance(r, ApiObjects)}
    now = {owned: manifest for owned, _, manifest in new.objects()}
    for owned, inventory, manifest in old.objects():
        if owned not in now:
            assert inventory in inventories - {""}, f"{owned} stays in the cluster"
        elif now[owned] != manifest:
            assert differences(now[owned], manifest), f"{owned} changes without being applied"


@pytest.mark.parametrize("setting", SETTINGS)
def test_whatever_a_resource_writes_is_declared(
    make: Callable[..., Cluster], context: PhaseContext, setting: str
) -> None:
    """Else a file would be written and removed again by the same run: the resource hides it from `claimed_paths`."""
    declared = Declared(make(hosts=HOSTS, **SETTINGS[setting]), context)
    for host in declared.resources.keys() - {API}:
        (removals,) = (r for r in declared.resources[host] if isinstance(r, Removals))
        for resource in declared.resources[host]:
            facts = Facts(dict.fromkeys(resource.probes(), ABSENT) | {System(): SYSTEM})
            actions = change.actions if (change := resource.diff(facts)) else ()
            written = {a.path: "" for a in actions if isinstance(a, PutFile)}
            assert removals.paths(Facts({MANIFEST: json.dumps({"files": written})})) == (), resource.id


def optional_settings(model: type[BaseModel], prefix: str = "") -> Iterator[str]:
    """Settings that are absent by default; hosts of every role as one."""
    for name, field in model.model_fields.items():
        path = (
            f"{prefix}{name}".replace("hosts.masters.", "hosts.")
            .replace("hosts.workers.", "hosts.")
            .replace("hosts.lb.", "hosts.")
        )
        default = field.get_default(call_default_factory=True)
        if default in (None, False, "", (), {}) and not field.is_required():
            yield path
        for inner in models_in(field.annotation):
            yield from optional_settings(inner, f"{path}.")


def models_in(annotation: Any) -> Iterator[type[BaseModel]]:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        yield annotation
    for argument in typing.get_args(annotation):
        yield from models_in(argument)


def test_no_optional_setting_is_left_out() -> None:
    """A new one needs a case above, or a line on the page that says why it stays."""
    judged = (*SETTINGS, *STAYS, *MERGED, *CONTENT)
    new = {s for s in optional_settings(Cluster) if not any(f"{s}.".startswith(f"{known}.") for known in judged)}
    assert not new
    page = (Path(__file__).parents[3] / "docs/explanation/resources.md").read_text("utf-8")
    assert [name for name in STAYS if f"`{name}`" not in page] == []
