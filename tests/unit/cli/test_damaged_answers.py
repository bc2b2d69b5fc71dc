"""Commands with scripts of their own, where answers of hosts are damaged: an error that helps, never a traceback."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from sick import FILE, Platform, cluster_of

from mlops_infra.cli import main as cli
from mlops_infra.doctor.probes import NODES
from mlops_infra.engine.observation import ADMIN_KUBECONFIG, ETCD_MANIFEST
from mlops_infra.engine.protocol.observe import OBSERVE_COMMAND
from mlops_infra.testing import FakeHeld, FakeSession, FakeTransport, scripted
from mlops_infra.testing.damage import DAMAGE
from mlops_infra.transport import Target
from mlops_infra.transport.errors import TransportError
from mlops_infra.transport.session import Reply

CONFIG = """\
name: c
ssh: {user: u}
hosts:
  lb: [{name: lb1, address: 10.0.0.20}]
  masters: [{name: m1, address: 10.0.0.1}, {name: m2, address: 10.0.0.2}, {name: m3, address: 10.0.0.3}]
  workers: [{name: w1, address: 10.0.0.11}, {name: w2, address: 10.0.0.12}]
"""
SOME = b"""\
{"kind": "List", "items": [{"metadata": {"name": "a"}}, 7]}
key\tvalue
key=value
2026-11-23T12:00:01+0100 a b: c
"""
"""No command expects this."""
READING = (
    "access list",
    "certs status",
    "events",
    "hosts exec -- true",
    "hosts ping",
    "kubeconfig",
    "logs etcd",
    "logs shop/web",
    "metallb status",
    "monitoring status",
    "storage status",
    "status storage",
    "status network",
    "upgrade status",
)
WRITING = (
    "access kubeconfig --for ada --yes",
    "access revoke ada --yes",
    "backup drill --yes",
    "backup etcd",
    "backup resources",
    "certs renew --yes",
    "hosts maintenance on w1 --yes",
    "hosts patch --yes",
    "monitoring alerts test",
)


def no_network(*_: object, **__: object) -> None:
    raise OSError("tests use no network")


@pytest.mark.parametrize("damage", ["none", "half of it", "nothing", "each line twice"])
def test_no_answer_ends_in_a_traceback(damage: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    platform = Platform(cluster_of())
    for node in platform.api[NODES]:
        node["status"]["nodeInfo"] = {"kubeletVersion": "v1.31.4", "containerRuntimeVersion": "containerd://1.7.27"}
    joined = {ADMIN_KUBECONFIG: FILE, ETCD_MANIFEST: FILE}
    seen = {
        name: scripted(facts | (platform.api | joined if name[0] == "m" else {}))
        for name, facts in platform.facts.items()
    }

    def answering(name: str) -> Any:
        def answer(command: str, stdin: bytes) -> Reply | TransportError:
            reply = seen[name](command, stdin) if command == OBSERVE_COMMAND else Reply(0, SOME, "")
            assert isinstance(reply, Reply)
            return DAMAGE[damage](reply) if damage in DAMAGE else reply

        return answer

    class Transport(FakeTransport):
        def connect(self, target: Target) -> FakeSession:
            session = super().connect(target)
            session.root_method = "sudo"  # type: ignore[attr-defined]
            return session

        def preconnect(self, _: object) -> None:
            """Nothing to prepare."""

        def preload(self) -> None:
            """Nothing to prepare."""

    def made(*_: object, **__: object) -> Transport:
        return Transport({name: answering(name) for name in seen}, held=lambda *_: FakeHeld(["noise"]))

    bugs: list[str] = []

    def unexpected(error: Exception) -> Exception:
        bugs.append(f"{line}: {type(error).__name__}: {error}")
        return real(error)

    from mlops_infra.terminal import errors

    real = errors.unexpected
    monkeypatch.setattr(errors, "unexpected", unexpected)
    monkeypatch.setattr("mlops_infra.app.site.ssh_targets.SshTransport", made)
    monkeypatch.setattr("socket.create_connection", no_network)
    monkeypatch.chdir(tmp_path)
    Path("cluster.yaml").write_text(CONFIG)
    successes = []
    for line in (*READING, *WRITING):
        code = cli.run(line.split())
        assert code != 64, f"{line} is wrong usage"
        if line in WRITING and code == 0:
            successes.append(line)
    assert bugs == []
    assert successes == [], "no host said that anything was done"
