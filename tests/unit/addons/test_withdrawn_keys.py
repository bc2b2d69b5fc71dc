"""`mlops key`, `access rotate` and `backup restore` report a key as withdrawn only when it is."""

from types import SimpleNamespace

import pytest

from mlops_infra.addons.workbench import rotation, shared_secrets
from mlops_infra.addons.workbench.rotation_view import rotated_shape, rotated_text
from mlops_infra.app.restore import endpoint_callers
from mlops_infra.client.serving import endpoint_keys
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.keys import fingerprint
from mlops_infra.ui import backup_restore

STYLE = SimpleNamespace(warn=str)
CURRENT = fingerprint({"KEY": b"key"})


def replica(container="helper"):
    """Returns one that is running, but not ready."""
    spec = {"containers": [{"name": container}], "volumes": [{"name": "keys"}] if container == "helper" else []}
    return {"metadata": {"name": "serve-wine-1"}, "spec": spec, "status": {"phase": "Running"}}


def answering(text):
    def answer(*_):
        if text is None:
            raise InfraError("no answer")
        return text

    return answer


def test_mlops_key_names_a_replica_that_has_the_key_until_it_has_not(monkeypatch):
    secret = {"metadata": {"resourceVersion": "1"}, "data": {"KEY": "a2V5", "key.app": "YXBw"}}

    def api(method, path, *_):
        if (method, path) == ("PATCH", "secrets/serve-wine"):
            del secret["data"]["key.app"]

    monkeypatch.setattr(endpoint_keys, "keys_secret", lambda *_: secret)
    monkeypatch.setattr(endpoint_keys, "_LONGEST_WAIT", -1)
    session = SimpleNamespace(
        api=api, items=lambda kind, _: [replica()] if kind == "pods" else [], page=answering("earlier")
    )
    said = []
    keys = endpoint_keys.Keys(session, "wine", said.append)
    for _ in range(2):
        with pytest.raises(InfraError, match="may still accept the withdrawn key"):
            keys.withdraw("app", only_old=False)
    keys.callers()
    assert "serve-wine-1 has not confirmed" in said.pop()
    session.page = answering(CURRENT)
    assert [caller.name for caller in keys.callers()] == ["default"]
    assert not said


@pytest.mark.parametrize(
    ("container", "loaded", "is_withdrawn"),
    [
        ("helper", CURRENT, True),
        ("helper", "earlier", False),
        ("helper", None, False),
        ("gateway", None, False),
    ],
)
def test_a_rotation_asks_the_replicas(monkeypatch, container, loaded, is_withdrawn):
    monkeypatch.setattr(shared_secrets, "_LONGEST_WAIT_FOR_KEYS", -1)
    objects = {"secrets": [{"data": {"KEY": "a2V5"}}], "pods": [replica(container)]}
    admin = SimpleNamespace(items=lambda *words: objects[words[2]], run=answering(loaded))
    endpoints = (shared_secrets.Endpoint("vision", "wine", ("default",), True, False),)
    unconfirmed = rotation._unconfirmed_keys(admin, endpoints)
    planned = rotation.Rotation("vision", ("vision",), endpoints, (), True)
    done = rotation.Rotated(planned, (), (), (), unconfirmed)
    assert rotated_shape(done)["old_keys_withdrawn"] is is_withdrawn
    assert ("old keys of vision/wine may still work" in rotated_text(done, STYLE)) != is_withdrawn


@pytest.mark.parametrize("kind", ["deployments", "pods"])
def test_a_rotation_is_refused_while_a_gateway_cannot_reload_its_keys(kind):
    old = replica("gateway")
    old["metadata"]["labels"] = {"mlops/endpoint": "wine"}
    found = old if kind == "pods" else {"metadata": {"name": "serve-wine"}, "spec": {"template": old}}
    admin = SimpleNamespace(items=lambda *words: [found] if kind in words else [])
    with pytest.raises(InfraError, match="Nothing was replaced: vision/wine") as raised:
        shared_secrets.Namespace(admin, "vision").endpoints()
    assert "mlops renew wine" in raised.value.remedy


@pytest.mark.parametrize(
    ("listed", "expected"),
    [
        ("vision serve-wine KEY key.app old.app\nvision version-1 TOKEN\n", "vision/wine: app, default\nkeys:"),
        (None, "could not be listed"),
    ],
)
def test_a_restore_lists_the_callers_whose_keys_work(monkeypatch, listed, expected):
    monkeypatch.setattr(endpoint_callers, "at_api", answering(listed))
    cluster = SimpleNamespace(workbench=SimpleNamespace(enabled=True))
    callers = endpoint_callers.read_callers(SimpleNamespace(cluster=cluster, context=None, transport=None))
    done = SimpleNamespace(callers=callers, withdrawn_again={}, unread_notes=())
    assert expected in "\n".join(backup_restore._key_lines(done, STYLE))


@pytest.mark.parametrize("container", ["helper", "gateway"])
def test_a_rotation_asks_the_canary_of_a_restarted_endpoint(monkeypatch, container):
    monkeypatch.setattr(shared_secrets, "_LONGEST_WAIT_FOR_KEYS", -1)
    wine = shared_secrets.Endpoint("vision", "wine", ("default",), True, False)
    canary = replica(container) | {"metadata": {"name": "canary-a1-1"}}
    secret = {"data": {"KEY": "a2V5"}}
    admin = SimpleNamespace(items=lambda *words: [canary if wine.selector in words else secret], run=answering("old"))
    assert rotation._unconfirmed_keys(admin, [wine]) == ("vision/wine",)
