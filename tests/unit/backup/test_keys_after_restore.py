"""A key of an endpoint that was withdrawn after the backup stays withdrawn."""

import copy
import json
import shlex
from types import SimpleNamespace

import pytest
from backup_site import open_demo

from mlops_infra.addons.workbench.shared_secrets import Endpoint, Namespace
from mlops_infra.app.access.revocations import read_revocations
from mlops_infra.app.restore import withdrawn_keys
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract import keys

BUNDLED = {
    "metadata": {"namespace": "vision", "name": "serve-wine", "resourceVersion": "1"},
    "data": {"KEY": "ZA==", "key.app": "YQ==", "key.leaver": "bA=="},
}


class Api:
    """A stand-in for the API with one endpoint's Secret."""

    def __init__(self):
        self.secret = copy.deepcopy(BUNDLED)
        self.refuses = False

    def patch(self, patch):
        self.secret["metadata"] |= patch["metadata"]
        self.secret["data"] = {entry: key for entry, key in (self.secret["data"] | patch["data"]).items() if key}

    def run(self, script):
        if not script.startswith("printf"):
            return json.dumps({"items": [self.secret]})
        if self.refuses:
            raise InfraError("refused")
        self.patch(json.loads(shlex.split(script)[2]))
        return ""


@pytest.fixture
def api(monkeypatch):
    made = Api()
    monkeypatch.setattr(withdrawn_keys, "at_api", lambda _, __, script, ___: made.run(script))
    monkeypatch.setattr(withdrawn_keys, "PATIENCE", 0)
    return made


@pytest.fixture
def platform(tmp_path):
    context = open_demo(tmp_path)
    return SimpleNamespace(context=context, cluster=context.cluster, transport=None)


def restore(api, platform):
    api.secret = copy.deepcopy(BUNDLED)
    return withdrawn_keys.withdraw_again(platform, read_revocations(platform)[0])


def test_the_running_cluster_tells_which_keys_were_withdrawn(api, platform):
    for changes in ({"key.leaver": None}, {"KEY": "bmV3"}, {"key.app": "bmV4dA==", "old.app": "YQ=="}):
        api.patch(keys.change_patch(api.secret, changes))
    withdrawn_keys.note_withdrawn_keys(platform)
    assert restore(api, platform) == {"vision/wine": ("default", "leaver")}
    data = api.secret["data"]
    assert data.pop("KEY") != BUNDLED["data"]["KEY"]
    assert data == {"key.app": "YQ=="}, "a key that was only replaced still works"


def test_a_rotation_is_noted_on_the_workstation(api, platform):
    admin = SimpleNamespace(platform=platform, items=lambda *_: [api.secret], run=api.run, kubectl=lambda *_: "")
    Namespace(admin, "vision").replace_keys(Endpoint("vision", "wine", (), True, True), keeps_old=False)
    assert restore(api, platform) == {"vision/wine": ("app", "default", "leaver")}
    assert set(api.secret["data"].values()).isdisjoint(BUNDLED["data"].values())


def test_a_key_that_cannot_be_removed_is_reported(api, platform):
    api.refuses = True
    assert withdrawn_keys.withdraw_again(platform, {keys.key_id("bA==")}) is None
