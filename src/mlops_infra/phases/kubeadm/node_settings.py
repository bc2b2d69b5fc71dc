"""What kubeadm wrote on a node when it joined, and changes only in an upgrade: the kubelet's configuration and, on
masters, the flags and files of the control plane."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Change, Facts, Kind, Probe, PutFile, ReadText
from mlops_infra.model.cluster import ENCRYPTION_FILE, Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.host.declared import DECLARED, declared_before
from mlops_infra.phases.host.running_node import JOINED, restart_kubelet
from mlops_infra.phases.kubeadm.comparison import described, document_in, revised
from mlops_infra.phases.kubeadm.config import ENCRYPTION_ARGUMENTS, cluster_configuration, kubelet_configuration
from mlops_infra.phases.kubeadm.defaults import default_flags, kubelet_defaults
from mlops_infra.phases.kubeadm.manifests import COMPONENTS, DAMAGED, manifest_probe, part_of, read_manifest
from mlops_infra.render import to_yaml
from mlops_infra.resources.text import transition

__all__ = ["KUBELET_CONFIG", "KubeletSettings", "StaticPod", "node_settings"]

KUBELET_CONFIG = ReadText("/var/lib/kubelet/config.yaml")


@dataclass(frozen=True, slots=True)
class KubeletSettings:
    """The kubelet's configuration has these settings. Its others stay. Not compared before the node has joined.

    `defaults`: what returns where cluster.yaml no longer declares it.
    """

    declared: Mapping[str, Any] = field(hash=False)
    defaults: Mapping[str, Any] = field(hash=False)

    id = "kubelet-settings"
    title = "configuration of the kubelet"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({KUBELET_CONFIG, JOINED, DECLARED})

    def diff(self, facts: Facts) -> Change | None:
        text = facts.value(KUBELET_CONFIG)
        if text is None or facts.value(JOINED) is None:
            return None
        has = document_in(text)
        is_damaged = "kind" not in has
        if is_damaged:
            has = {"apiVersion": self.declared["apiVersion"], "kind": self.declared["kind"], **self.defaults}
        new, found = revised(self.declared, has, declared_before(facts, self.id), self.defaults)
        if not found:
            return None
        return Change(
            self.id, self.title, Kind.UPDATE, DAMAGED if is_damaged else _reason([path for path, _, _ in found]),
            (PutFile(KUBELET_CONFIG.path, to_yaml(new).encode()),),
            "\n".join(map(described, found)), (restart_kubelet(),),
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class StaticPod:
    """A component of the control plane has these flags, and sees these files of its host. Its others stay.

    `volumes`: as `extraVolumes` in kubeadm's configuration. `defaults`: as `default_flags`. Not compared before kubeadm
    has written the manifest, nor while it is damaged. `encrypts`: it has the flags of `security.encrypt_secrets` too.
    They are not recorded as declared, so that no cluster.yaml removes them.
    """

    component: str
    declared: Mapping[str, str] = field(hash=False)
    volumes: tuple[Mapping[str, Any], ...] = field(hash=False)
    defaults: Mapping[str, str | None] = field(hash=False)
    encrypts: bool = False

    @property
    def id(self) -> str:
        return f"static-pod:{self.component}"

    @property
    def title(self) -> str:
        return f"flags of {self.component}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self._manifest, DECLARED})

    @property
    def _manifest(self) -> ReadText:
        return manifest_probe(self.component)

    def diff(self, facts: Facts) -> Change | None:
        text = facts.value(self._manifest)
        if text is None or read_manifest(text).is_damaged:
            return None
        lines = text.splitlines()
        has = {line.strip().removeprefix("- ").strip("'\"") for line in lines}
        old = {name: value for line in has if line[:2] == "--" for name, _, value in [line[2:].partition("=")]}
        flags = dict(self._left(declared_before(facts, self.id), old))
        wanted = {**self.declared, **(ENCRYPTION_ARGUMENTS if self.encrypts else {})}
        flags |= {name: value for name, value in wanted.items() if old.get(name) != value}
        volumes = [volume for volume in self.volumes if f"path: {volume['hostPath']}" not in has]
        if not flags and not volumes:
            return None
        content = "\n".join([*self._edited(lines, flags, volumes), ""]).encode()
        # An API server does not start without its key.
        check = f"ls {ENCRYPTION_FILE} {{}} >/dev/null" if self.encrypts else ""
        return Change(
            self.id, self.title, Kind.UPDATE, _reason([*flags, *(volume["hostPath"] for volume in volumes)]),
            (PutFile(self._manifest.path, content, mode=0o600, check=check),),
            "\n".join([
                *(transition(f"--{name}", old.get(name, "(none)"), value or "(none)") for name, value in flags.items()),
                *(transition("file", "(none)", volume["hostPath"]) for volume in volumes),
            ]),
            (restart_kubelet(),),
        )  # fmt: skip

    def _left(self, before: Mapping[str, str], has: Mapping[str, str]) -> Iterator[tuple[str, str | None]]:
        """Flags that left cluster.yaml and are as it declared them, with kubeadm's value; None where it sets none."""
        for name, value in before.items():
            if name in self.declared or has.get(name) != value:
                continue
            if name not in self.defaults:
                yield name, None
            elif (default := self.defaults[name]) not in (None, value):
                yield name, default

    def _edited(
        self, lines: list[str], flags: Mapping[str, str | None], volumes: list[Mapping[str, Any]]
    ) -> Iterator[str]:
        """The manifest line by line, as kubeadm writes it: several scripts read it without knowing YAML."""
        replaced = tuple(f"- --{name}=" for name in flags)
        for line, following in zip(lines, [*lines[1:], ""], strict=True):
            if line.strip().replace("'", "").replace('"', "").startswith(replaced):
                continue
            yield line
            indent = " " * (len(following) - len(following.lstrip()))
            match line.strip():
                case word if word == f"- {self.component}":
                    yield from (
                        f"{indent}- {_scalar(f'--{name}={value}')}"
                        for name, value in flags.items()
                        if value is not None
                    )
                case "volumeMounts:":
                    yield from (f"{indent}{part}" for volume in volumes for part in _mount(volume))
                case "volumes:":
                    yield from (f"{indent}{part}" for volume in volumes for part in _host_path(volume))


def node_settings(cluster: Cluster, host: Host) -> tuple[KubeletSettings | StaticPod, ...]:
    """What follows cluster.yaml on this node. A change restarts its kubelet, and the component."""
    kubelet = KubeletSettings(kubelet_configuration(cluster), kubelet_defaults(cluster))
    if cluster.role(host.name) != "master":
        return (kubelet,)
    shared, pods = cluster_configuration(cluster), []
    for component in COMPONENTS:
        part, encrypts = part_of(shared, component), cluster.encrypts_secrets and component == "kube-apiserver"
        flags = {
            argument["name"]: argument["value"]
            for argument in part.get("extraArgs", ())
            if not (encrypts and argument["name"] in ENCRYPTION_ARGUMENTS)
        }
        volumes = tuple(part.get("extraVolumes", ()))
        pods.append(StaticPod(component, flags, volumes, default_flags(cluster, component), encrypts))
    return (kubelet, *pods)


def _reason(names: list[str]) -> str:
    return f"{', '.join(names)} differ{'s' if len(names) == 1 else ''}"


def _mount(volume: Mapping[str, Any]) -> Iterator[str]:
    yield f"- mountPath: {_scalar(volume['mountPath'])}"
    yield f"  name: {volume['name']}"
    if volume.get("readOnly"):
        yield "  readOnly: true"


def _host_path(volume: Mapping[str, Any]) -> Iterator[str]:
    yield "- hostPath:"
    yield f"    path: {_scalar(volume['hostPath'])}"
    if "pathType" in volume:
        yield f"    type: {volume['pathType']}"
    yield f"  name: {volume['name']}"


def _scalar(text: str) -> str:
    """In YAML: plain where that has one meaning."""
    if re.fullmatch(r"[-/\w][-/\w.,=:;+@%*()]*[-/\w.,=;+@%*()]", text):
        return text
    return "'" + text.replace("'", "''") + "'"
