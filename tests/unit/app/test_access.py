"""Access for people: a local key, a certificate for one user, and bindings that can be deleted."""

from __future__ import annotations

import base64
import json
import re
import shlex
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from backup_site import open_demo
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.app.access.grant import Granted, revoke
from mlops_infra.app.access.kubeconfig import GrantAccess
from mlops_infra.app.access.listing import (
    CLUSTER_WIDE,
    IN_NAMESPACES,
    LOGINS,
    NAMESPACES,
    PROBES,
    bindings,
    parse_span,
    register_of,
    select_grants,
)
from mlops_infra.app.access.revoke import Revocation, Revoke
from mlops_infra.app.access.runs import runs_among
from mlops_infra.app.change import change
from mlops_infra.app.site.context import SiteContext
from mlops_infra.cli import main as cli
from mlops_infra.client.own_wheel import write_client_wheel
from mlops_infra.core import API, UNKNOWN, Phase, Step
from mlops_infra.engine.connect import Master
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.errors import Declined, InfraError, UnreachableError, UsageError
from mlops_infra.kube.objects import Object
from mlops_infra.render import parse_documents
from mlops_infra.terminal.console import Style
from mlops_infra.testing import FakeTransport
from mlops_infra.testing.platform import FakePlatform, FakeWire
from mlops_infra.transport.errors import Refused, TruncatedAnswer
from mlops_infra.transport.session import Reply
from mlops_infra.ui.access import granted_shape, granted_text, register_shape, register_text, revoked_text

NOW = datetime(2026, 11, 23, 12, 0, tzinfo=UTC)


def documents(script: str) -> list[dict[str, Any]]:
    """The JSON documents that the script gives to kubectl."""
    words = [word for word in shlex.split(script) if word.startswith('{"')]
    return [json.loads(line) for word in words for line in word.splitlines()]


class Masters:
    """Masters of which m1's API server is not ready. The others sign certificates for at most `longest`."""

    def __init__(self, longest: timedelta = timedelta(days=365)) -> None:
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.longest = longest
        self.scripts: list[tuple[str, str]] = []
        self.bound: list[dict[str, Any]] = []
        self.refuses = ""
        self.instead_of_signing = ""
        self.revoked = "= gone 1\n"
        self.open: tuple[str, ...] = ()

    def transport(self) -> FakeTransport:
        return FakeTransport({n: self._answers(n) for n in ("m1", "m2", "m3")})

    def _answers(self, name: str) -> Any:
        def answer(_: str, stdin: bytes) -> Reply:
            script = stdin.decode()
            self.scripts.append((name, script))
            if "get --raw /readyz" in script and name == "m1":
                return Reply(0, b"! no-api its API server does not say ready\n", "")
            if "certificate approve" in script:
                return Reply(0, (self.instead_of_signing or f"{self._sign(script)}= end\n").encode(), "")
            if "delete clusterrolebindings" in script:
                return Reply(0, f"{self.revoked}= end\n".encode(), "")
            if self.refuses:
                return Reply(1, b"", self.refuses)
            self.bound += documents(script)
            return Reply(0, b"", "")

        return answer

    def _sign(self, script: str) -> str:
        (document,) = documents(script)
        assert document["spec"]["signerName"] == "kubernetes.io/kube-apiserver-client"
        asked = x509.load_pem_x509_csr(base64.b64decode(document["spec"]["request"]))
        assert asked.is_signature_valid
        life = min(timedelta(seconds=document["spec"]["expirationSeconds"]), self.longest)
        name = x509.Name([])
        made = x509.CertificateBuilder().subject_name(asked.subject).issuer_name(name).public_key(asked.public_key())
        begun = datetime.now(UTC)
        made = made.serial_number(1).not_valid_before(begun).not_valid_after(begun + life)
        pem = made.sign(self.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
        told = "".join(f"= open {name}\n" for name in self.open)
        return f"= certificate {base64.b64encode(pem).decode()}\n{told}= ca {base64.b64encode(b'THE CA').decode()}\n"


def context_of(tmp_path: Path) -> SiteContext:
    return open_demo(tmp_path, "access: {operator_namespaces: [shop, lab]}\n")


def given(
    tmp_path: Path,
    masters: Masters,
    role: Any = "operator",
    span: str = "12h",
    *,
    name: str = "ada",
    out: Path | None = None,
    transport: FakeTransport | None = None,
) -> Granted:
    context = context_of(tmp_path)
    transport = transport or masters.transport()
    platform: Any = SimpleNamespace(context=context, cluster=context.cluster, transport=transport)
    platform.refuse_stale_file = lambda _: None
    person: Any = SimpleNamespace(show=lambda value: None, note=None)  # who is not asked
    return change(platform, person, GrantAccess(name, role, parse_span(span), out))


def test_the_private_key_fits_the_certificate_and_is_not_sent(tmp_path: Path) -> None:
    masters = Masters()
    done = given(tmp_path, masters)
    assert done.path.stat().st_mode & 0o777 == 0o600
    (config,) = parse_documents(done.path.read_text())
    user = config["users"][0]["user"]
    key = base64.b64decode(user["client-key-data"])
    certificate = x509.load_pem_x509_certificate(base64.b64decode(user["client-certificate-data"]))
    private = serialization.load_pem_private_key(key, None)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    assert private.public_key() == certificate.public_key()
    assert not any("PRIVATE" in script or user["client-key-data"] in script for _, script in masters.scripts)
    assert certificate.subject.rfc4514_string() == f"CN=ada:{done.grant.id},O=mlops-infra:people"
    cluster = config["clusters"][0]["cluster"]
    assert cluster["server"] == "https://10.0.0.9:6443", "the load balancer's address"
    assert base64.b64decode(cluster["certificate-authority-data"]) == b"THE CA"
    assert config["contexts"][0]["context"]["namespace"] == "shop"


def test_the_command_prints_the_grant_and_asks_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    context_of(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("mlops_infra.app.platform.transport_of", lambda *_: Masters().transport())
    assert cli.run(["access", "kubeconfig", "--for", "ada"]) == 0
    captured = capsys.readouterr()
    assert captured.out.startswith("ada is a viewer until ")
    assert captured.err == ""
    assert cli.run(["access", "kubeconfig", "--for", "ada", "--json"]) == 0
    answer = json.loads(capsys.readouterr().out)
    assert answer["role"] == "viewer"
    assert "client" not in answer, "without the workbench there is no use for `mlops`"


@pytest.fixture
def with_workbench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ml = "ml: {tracking: true}\ningress: {domain: ml.example.org}\nversions: {kubernetes: 1.34.3}\n"
    open_demo(tmp_path, ml + "workbench: {enabled: true}\naccess: {operator_namespaces: [shop]}\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("mlops_infra.app.platform.transport_of", lambda *_: Masters().transport())
    monkeypatch.setattr("mlops_infra.app.access.kubeconfig.having", lambda *_: ())


@pytest.mark.usefixtures("with_workbench")
def test_a_grant_comes_with_the_client_and_the_line_that_installs_it(tmp_path, capsys):
    assert cli.run(["access", "kubeconfig", "--for", "ada", "--out", "people/ada", "--json"]) == 0
    answer = json.loads(capsys.readouterr().out)
    (wheel,) = (tmp_path / "people").glob("*.whl")
    assert answer["client"] == f"people/{wheel.name}"
    assert answer["install_client"] == f"uv tool install ./{wheel.name}"
    assert cli.run(["access", "kubeconfig", "--for", "bob", "--out", "people/bob"]) == 0
    assert capsys.readouterr().out.endswith(f"\n  {answer['install_client']}\n")


@pytest.mark.usefixtures("with_workbench")
def test_a_grant_is_reported_although_the_client_cannot_be_written(tmp_path, capsys):
    wheel = write_client_wheel(tmp_path)
    wheel.unlink()
    wheel.mkdir()
    assert cli.run(["access", "kubeconfig", "--for", "ada", "--out", "ada", "--json"]) == 0
    captured = capsys.readouterr()
    assert json.loads(captured.out)["kubeconfig"] == "ada"
    assert "mlops-infra access client --out" in captured.err
    assert list(tmp_path.glob(".*whl*")) == []


def test_the_first_ready_master_signs_and_creates_the_bindings(tmp_path: Path) -> None:
    masters = Masters()
    given(tmp_path, masters)
    assert [name for name, _ in masters.scripts] == ["m1", "m2", "m2"]


def test_an_operator_can_edit_its_namespaces_and_read_all(tmp_path: Path) -> None:
    masters = Masters()
    done = given(tmp_path, masters)
    said = [(b["kind"], b["metadata"].get("namespace"), b["roleRef"]["name"]) for b in masters.bound]
    assert said == [
        ("ClusterRoleBinding", None, "mlops-infra:viewer"),
        ("RoleBinding", "shop", "edit"),
        ("RoleBinding", "lab", "edit"),
    ]
    assert {s["name"] for b in masters.bound for s in b["subjects"]} == {f"ada:{done.grant.id}"}


def test_an_auditor_has_one_binding_and_each_grant_is_a_new_user(tmp_path: Path) -> None:
    masters = Masters()
    first, second = given(tmp_path, masters, "auditor"), given(tmp_path, masters, "auditor")
    assert [b["kind"] for b in masters.bound] == ["ClusterRoleBinding"] * 2
    assert first.grant.user != second.grant.user, (
        "or a new grant would make the certificate of a revoked one work again"
    )


def test_a_refused_binding_leaves_no_kubeconfig(tmp_path: Path) -> None:
    masters = Masters()
    masters.refuses = "Error from server (Forbidden)"
    with pytest.raises(InfraError, match="refused") as caught:
        given(tmp_path, masters)
    assert "Forbidden" in caught.value.details
    assert list((tmp_path / ".mlops-infra/site/access").iterdir()) == []


def test_an_existing_file_is_not_overwritten(tmp_path: Path) -> None:
    masters, taken = Masters(), tmp_path / "mine"
    taken.write_text("precious")
    with pytest.raises(InfraError, match="exists already"):
        given(tmp_path, masters, out=taken)
    assert taken.read_text() == "precious"
    assert masters.scripts == []


def test_a_file_that_cannot_be_written_grants_nothing(tmp_path):
    masters = Masters()
    (tmp_path / "file").touch()
    with pytest.raises(InfraError, match="file/ada cannot be written"):
        given(tmp_path, masters, out=tmp_path / "file/ada")
    assert masters.bound == []


def test_a_shorter_certificate_is_reported(tmp_path: Path) -> None:
    done = given(tmp_path, Masters(timedelta(hours=1)), span="30d")
    assert done.shorter
    assert timedelta(minutes=59) < done.grant.expires - datetime.now(UTC) < timedelta(hours=1, minutes=1)
    assert "does not sign certificates for a longer time" in granted_text(done, Style())


def test_namespaces_without_pod_security_are_reported(tmp_path: Path) -> None:
    masters = Masters()
    masters.open = ("lab",)
    done = given(tmp_path, masters)
    assert done.open == ("lab",)
    assert granted_shape(done)["open"] == ["lab"]
    assert "warning: namespace lab enforces no Pod Security level" in granted_text(done, Style())
    script = next(script for _, script in masters.scripts if "certificate approve" in script)
    label = r"{.metadata.labels.pod-security\.kubernetes\.io/enforce}"
    for name in ("shop", "lab"):
        (command,) = [line for line in script.splitlines() if f"k get namespace {name} -o " in line]
        assert f"jsonpath={label}" in shlex.split(command.removeprefix("case $(").removesuffix(") in"))
    assert "enforces no" not in granted_text(given(tmp_path, Masters()), Style())


def test_missing_roles_are_reported_with_the_command(tmp_path: Path) -> None:
    masters = Masters()
    masters.instead_of_signing = "! no-role there is no namespace shop\n"
    with pytest.raises(InfraError, match="no namespace shop") as caught:
        given(tmp_path, masters)
    assert caught.value.remedy == "mlops-infra access apply"


def test_without_a_ready_master_no_file_is_written(tmp_path: Path) -> None:
    transport = FakeTransport(unreachable={name: Refused("no") for name in ("m1", "m2", "m3")})
    with pytest.raises(UnreachableError, match="No API server"):
        given(tmp_path, Masters(), "viewer", transport=transport)
    assert not (tmp_path / ".mlops-infra/site/access").exists()


@pytest.mark.parametrize("text", ["90m", "1h30m", "1.5h"])
def test_expires_takes_the_spellings_of_every_duration(text: str) -> None:
    assert parse_span(text).total_seconds() == 5400


@pytest.mark.parametrize("text", ["", "d", "30", "60w", "9m", "366d", "-1d", "0.1h", "9" * 20 + "d"])
def test_times_that_cannot_be_signed_are_refused(text: str) -> None:
    with pytest.raises(UsageError):
        parse_span(text)


@pytest.mark.parametrize("name", ["", "a:b", "../x", "a b", "$(id)", "x" * 55, "-rf"])
def test_unsafe_names_are_refused(tmp_path: Path, name: str) -> None:
    masters = Masters()
    with pytest.raises(UsageError):
        given(tmp_path, masters, "viewer", name=name)
    assert masters.scripts == []


# --- the register ---------------------------------------------------------------------------------------------------


def looked(tmp_path: Path, *found: dict[str, Any], ml: Any = ()) -> Observation:
    """What the engine reads from a ready master."""
    platform = FakePlatform("m1", "m2")
    platform.serving = {"m2"}
    platform.hosts["m2"].files["/etc/kubernetes/admin.conf"] = b"a kubeconfig"
    wide = tuple(o for o in found if o["kind"] == "ClusterRoleBinding")
    platform.api = {CLUSTER_WIDE: wide, IN_NAMESPACES: tuple(o for o in found if o not in wide), **dict(ml)}
    masters = (Master("m1", "10.0.0.1"), Master("m2", "10.0.0.2"))
    phases = (Phase("read_register", "Look", (Step("read_register", "m1"), Step("read_register", "m2"))),)
    settings = Settings("demo", masters, tmp_path)
    with Engine(platform, platform.targets(), phases, settings, wire=FakeWire(platform)) as engine:
        return engine.observe({API: PROBES})


def granted(tmp_path: Path, role: Any = "operator") -> list[dict[str, Any]]:
    masters = Masters()
    given(tmp_path, masters, role)
    return masters.bound


def test_grants_are_read_from_the_bindings(tmp_path: Path) -> None:
    found = granted(tmp_path) + granted(tmp_path, "viewer")
    register = register_of(looked(tmp_path, *found), datetime.now(UTC))
    assert [(g.name, g.role, g.namespaces) for g in register.grants] == [
        ("ada", "operator", ("lab", "shop")),
        ("ada", "viewer", ("lab", "shop")),
    ]
    shown = register_text(register, Style())
    assert "11 h" in shown or "min left" in shown
    assert "Certificates. Until it expires" in shown
    assert "All rights, at once" in shown


def test_expired_grants_are_marked_and_can_be_selected(tmp_path: Path) -> None:
    register = register_of(looked(tmp_path, *granted(tmp_path)), datetime.now(UTC) + timedelta(days=1))
    assert register_shape(register)["grants"][0]["expired"] is True
    assert select_grants(register, (), expired=True) == register.grants
    assert select_grants(register, ()) == ()


def test_an_id_selects_one_grant_and_a_name_all_of_them(tmp_path: Path) -> None:
    register = register_of(looked(tmp_path, *granted(tmp_path), *granted(tmp_path)), datetime.now(UTC))
    first = register.grants[0]
    assert select_grants(register, [first.id]) == (first,)
    assert select_grants(register, [first.user]) == (first,)
    assert select_grants(register, ["ada"]) == register.grants
    with pytest.raises(UsageError, match="grace"):
        select_grants(register, ["grace"])


def test_a_foreign_binding_with_our_label_is_ignored(tmp_path: Path) -> None:
    (binding,) = granted(tmp_path, "auditor")
    binding["metadata"]["annotations"] = {"mlops-infra-access": "[]"}
    assert register_of(looked(tmp_path, binding), NOW).grants == ()


def test_without_an_api_server_the_grants_are_unknown(tmp_path: Path) -> None:
    platform = FakePlatform("m1")
    settings = Settings("demo", (Master("m1", "10.0.0.1"),), tmp_path)
    phases = (Phase("read_register", "Look", (Step("read_register", "m1"),)),)
    with Engine(platform, platform.targets(), phases, settings, wire=FakeWire(platform)) as engine:
        seen = engine.observe({API: PROBES})
    with pytest.raises(InfraError, match="No API server responds"):
        register_of(seen, NOW)


# --- revoking --------------------------------------------------------------------------------------------------------


def test_revoking_deletes_the_bindings_and_reports_remaining_rights(tmp_path: Path) -> None:
    masters = Masters()
    register = register_of(looked(tmp_path, *granted(tmp_path)), datetime.now(UTC))
    (one,) = register.grants
    masters.revoked = f"= gone {one.id}\n= more {one.user}\n"
    done = revoke(context_of(tmp_path), masters.transport(), register.grants, register.at)
    assert [name for name, _ in masters.scripts] == ["m1", "m2"]
    script = masters.scripts[-1][1]
    assert re.search(rf"delete clusterrolebindings -l mlops-infra-access={one.id} ", script)
    assert f"delete secrets --all-namespaces -l mlops/credentials={one.id} " in script
    assert re.search(rf"delete rolebindings --all-namespaces -l mlops-infra-access={one.id} ", script)
    assert done.still_valid == register.grants
    assert done.rights_left == (one.user,)
    shown = revoked_text(done, Style())
    assert "is valid until" in shown
    assert "another binding gives rights" in shown


def test_an_expired_grant_has_no_valid_certificate(tmp_path: Path) -> None:
    register = register_of(looked(tmp_path, *granted(tmp_path)), datetime.now(UTC) + timedelta(days=2))
    done = revoke(context_of(tmp_path), Masters().transport(), register.grants, register.at)
    assert done.still_valid == ()
    assert done.rights_left == ()


def test_all_bindings_of_a_grant_have_its_id(tmp_path: Path) -> None:
    (one,) = register_of(looked(tmp_path, *granted(tmp_path)), NOW).grants
    again = list(bindings(one, "v", "o"))
    assert {b["metadata"]["labels"]["mlops-infra-access"] for b in again} == {one.id}
    assert {b["metadata"]["name"] for b in again} == {f"mlops-infra:access:{one.id}"}


def test_half_an_answer_never_says_that_all_rights_are_gone(tmp_path: Path) -> None:
    """The warning about other bindings of the user comes last."""
    context, now = context_of(tmp_path), datetime.now(UTC)
    transport = FakeTransport(default=lambda *_: Reply(0, b"= gone 1\n", ""))
    with pytest.raises(TruncatedAnswer):
        revoke(context, transport, [], now)


def login(grant_id, namespace="mlops-ml"):
    words = f"{grant_id} 4102444800 operator ada@example.org+{grant_id} password hash KEY secret"
    meta = {"namespace": namespace, "creationTimestamp": "2026-11-01T00:00:00Z"}
    return {"metadata": meta, "data": {"login": base64.b64encode(words.encode()).decode()}}


def test_a_grant_of_which_only_the_logins_are_left_is_listed(tmp_path):
    found = granted(tmp_path)
    whole = found[0]["metadata"]["labels"]["mlops-infra-access"]
    secrets = (login(whole), login("0000000a"), login("0000000b", "apps"))
    register = register_of(looked(tmp_path, *found, ml={LOGINS[ML]: secrets}), NOW)
    listed = [(one["user"], one["partly_revoked"]) for one in register_shape(register)["grants"]]
    assert listed == [(f"ada:{whole}", False), ("ada@example.org:0000000a", True)]
    assert select_grants(register, ["ada@example.org"]) == register.grants[1:]
    assert "mlops-infra access revoke 0000000a" in register_text(register, Style())


@pytest.mark.parametrize("probe", [LOGINS[ML], NAMESPACES[ML]])
def test_logins_that_cannot_be_read_do_not_count_as_none(tmp_path, probe):
    with pytest.raises(InfraError):
        register_of(looked(tmp_path, ml={probe: UNKNOWN}), NOW)


def test_revoking_can_be_repeated_until_the_logins_are_gone(tmp_path, monkeypatch):
    """cluster.yaml has no `ml`: the cluster decides."""
    masters, found, problems = Masters(), granted(tmp_path), [InfraError("MLflow is down"), None]
    context = context_of(tmp_path)
    platform = SimpleNamespace(context=context, cluster=context.cluster, transport=masters.transport())
    ml = {NAMESPACES[ML]: {"metadata": {"name": "mlops-ml"}}}

    def register(_=None):
        return register_of(looked(tmp_path, *found, ml=ml), NOW)

    monkeypatch.setattr("mlops_infra.app.access.revoke.read_register", register)
    monkeypatch.setattr("mlops_infra.addons.ml.logins.remove_logins", lambda *_: problems.pop(0))
    monkeypatch.setattr("mlops_infra.app.access.revoke.leftovers_of", lambda *_: ())
    monkeypatch.setattr("mlops_infra.app.access.revoke.read_runs", lambda *_: ())
    kind = Revoke(("ada",))
    assert "run this again" in revoked_text(kind.apply(platform, None, kind.plan(platform)), Style())
    found = documents(masters.scripts[-1][1])
    assert [one["subjects"] for one in found] == [[]] and register().grants[0].is_partly_revoked
    assert kind.apply(platform, None, kind.plan(platform)).problem is None
    assert not problems and documents(masters.scripts[-1][1]) == []


def test_a_released_file_with_an_ml_namespace_loads_but_makes_no_operator(tmp_path):
    platform = SimpleNamespace(cluster=open_demo(tmp_path, "access: {operator_namespaces: [mlops-ml]}\n").cluster)
    assert GrantAccess("ada", "auditor", timedelta(days=1)).plan(platform).namespaces == ()
    with pytest.raises(InfraError, match="namespace of the platform"):
        GrantAccess("ada", "operator", timedelta(days=1)).plan(platform)


@pytest.mark.parametrize(
    ("kind", "answer", "stops"),
    [
        (Revoke(("ada",)), "--yes", False),
        (Revoke(("ada",)), "no", False),
        (Revoke(("ada",)), "yes", True),
        (Revoke(("ada",), stops_runs=True), "--yes", True),
        (Revoke(expired=True, stops_runs=True), "yes", False),
    ],
)
def test_the_runs_of_a_revoked_grant_are_stopped_only_on_request(tmp_path, monkeypatch, kind, answer, stops):
    def confirm(question):
        assert "shop/run-a1" in question
        if answer == "no":
            raise Declined

    grants = register_of(looked(tmp_path, *granted(tmp_path)), NOW).grants
    jobs = [
        Object({"metadata": {"name": name, "namespace": "shop", "labels": {"mlops/login": f"{id_}-1"}}})
        for name, id_ in (("run-a1", grants[0].id), ("run-b2", "0000000b"))
    ]
    stopped = []
    monkeypatch.setattr("mlops_infra.app.access.revoke.read_runs", lambda _, *named: runs_among(jobs, *named))
    monkeypatch.setattr("mlops_infra.app.access.revoke.stop_runs", lambda _, runs: stopped.extend(runs))
    monkeypatch.setattr("mlops_infra.app.access.revoke.leftovers_of", lambda *_: ())
    context = context_of(tmp_path)
    platform = SimpleNamespace(context=context, cluster=context.cluster, transport=Masters().transport())
    person = SimpleNamespace(agreed_before=answer == "--yes", confirm=confirm)
    text = revoked_text(kind.apply(platform, person, Revocation(grants, NOW)), Style())
    assert [run.job for run in stopped] == (["run-a1"] if stops else [])
    assert ("run-a1" in text) == bool(kind.names)


def test_a_name_stands_also_for_the_runs_of_earlier_grants_but_not_for_scheduled_ones():
    def job(id_, labels):
        about = {"mlops/about": '{"person": "ada"}'}
        return Object({"metadata": {"name": id_, "labels": {"mlops/id": id_, **labels}, "annotations": about}})

    jobs = [job("a", {"mlops/login": "0000000a-1"}), job("b", {}), job("c", {"mlops/schedule": "nightly"})]
    assert [run.id for run in runs_among(jobs, (), ["ada"])] == ["a", "b"]
    assert not runs_among(jobs, (), ["bob"])
