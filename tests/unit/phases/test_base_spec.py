"""Containers start without NET_RAW."""

import json
import tomllib

from mlops_infra.core import ABSENT, Facts, PutFile
from mlops_infra.phases.host.runtime import CRI, runtime_phase

CONFIG = "/etc/containerd/config.toml"


def written_files(cluster, context):
    """The files below /etc/containerd that a bare node gets, in their order."""
    resources = runtime_phase(cluster, context).steps[0].resources
    files = (one for one in resources if one.id.startswith("file:/etc/containerd/"))
    actions = (action for one in files for action in one.diff(Facts(dict.fromkeys(one.probes(), ABSENT))).actions)
    return {action.path: action.content.decode() for action in actions if isinstance(action, PutFile)}


def test_every_runtime_starts_containers_without_raw_sockets(make, context):
    runtimes = {"nvidia": {"runtime_type": "io.containerd.runc.v2"}, "own": {"base_runtime_spec": "/etc/own.json"}}
    config = {"plugins": {CRI: {"containerd": {"runtimes": runtimes}}}}
    files = written_files(make(containerd={"drop_net_raw": True, "config": config}), context)
    path, last = files
    assert last == CONFIG, "containerd does not start without the file that it names"
    cri = tomllib.loads(files[CONFIG])["plugins"][CRI]
    named = {name: runtime["base_runtime_spec"] for name, runtime in cri["containerd"]["runtimes"].items()}
    assert named == {"runc": path, "nvidia": path, "own": "/etc/own.json"}
    assert cri["enable_unprivileged_icmp"]
    process = json.loads(files[path])["process"]
    assert "NET_RAW" not in files[path]
    assert len(process["capabilities"]["bounding"]) == 13
    assert "rlimits" not in process, "they would replace `containerd.max_open_files`"


def test_the_administrator_can_allow_them(make, context):
    files = written_files(make(containerd={"drop_net_raw": False}), context)
    assert list(files) == [CONFIG]
    assert "base_runtime_spec" not in files[CONFIG]
