"""What `lab up --install` installs on a machine that reaches the public registries."""

from pathlib import Path

import pytest

from mlops_infra.lab import lifecycle
from mlops_infra.lab.errors import LabError
from reference_platform import reference_cluster


@pytest.mark.parametrize(("gpu", "compiles"), [("nvidia", True), (None, False)])
def test_simulated_gpus_need_a_compiler(monkeypatch, gpu, compiles):
    installed = {}

    def end_here():
        raise LabError("the test needs no more")

    monkeypatch.setattr(lifecycle, "need_root", lambda: None)
    monkeypatch.setattr(lifecycle, "usable_source", lambda: "upstream")
    monkeypatch.setattr(lifecycle, "install_missing", lambda _, needed: installed.update(needed))
    monkeypatch.setattr(lifecycle, "need_programs", end_here)
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.11", "taints": [], "gpu": gpu}]}
    cluster = reference_cluster({"name": "site", "ssh": {"user": "ops"}, "hosts": hosts})
    with pytest.raises(LabError, match="needs no more"):
        lifecycle.up(cluster, Path("cluster.yaml"), print, install=True)
    assert ("gcc" in installed) is compiles
