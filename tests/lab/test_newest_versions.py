"""Builds a platform from a new cluster.yaml, as `init` writes it: with the newest versions, and Traefik.

Without the public registries its packages and images are compiled first, which takes 20 minutes. `make test` leaves
that to `make test-full` (decision 0021).
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from platform_lab import PlatformLab, wait_for

from mlops_infra.lab.mirror.build import usable_source
from mlops_infra.model.releases.data import releases
from mlops_infra.model.sections.versions import Versions

pytestmark = [pytest.mark.lab, pytest.mark.timeout(6000)]

HOSTS = [
    *("--lb", "lb-1=10.110.190.21"),
    *(word for n in (1, 2, 3) for word in ("--master", f"master-{n}=10.110.190.{21 + n}")),
    *(word for n in (1, 2, 3) for word in ("--worker", f"worker-{n}=10.110.190.{24 + n}")),
]


@pytest.fixture(scope="module")
def bare(lab: PlatformLab, pytestconfig: pytest.Config) -> Iterator[PlatformLab]:
    """The hosts of the lab without a platform, and a new cluster.yaml. Both are given back."""
    newest = Versions(kubernetes=releases().newest_platform)
    largest = {f"registry.k8s.io/kube-apiserver:v{newest.kubernetes}", f"docker.io/library/traefik:v{newest.traefik}"}
    is_built = largest <= set(json.loads(lab("mirror", "status", "--json"))["images"])
    if "not long" in pytestconfig.getoption("markexpr") and not is_built and usable_source() == "source":
        pytest.skip(f"Kubernetes {newest.kubernetes} would have to be compiled: `make test-full` does that")
    before = lab.config.read_text()
    lab("lab", "reset", "--yes")
    lab("init", "--force", "--name", "mlops", "--user", "ubuntu", "--pool", "10.110.190.100-10.110.190.110", *HOSTS)
    lab("mirror", "build", timeout=5000)
    yield lab
    lab.config.write_text(before)
    lab("lab", "reset", "--yes")


def test_a_new_platform_runs_on_the_newest_versions(bare: PlatformLab) -> None:
    assert bare.up()["smoke"]["ok"]
    nodes = json.loads(bare.kubectl("get nodes -o json"))["items"]
    versions = {node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes}
    assert versions == {f"v{releases().newest_platform}"}
    wait_for(lambda: bare.run("--lab", "doctor").returncode == 0, timeout=240, every=3)
    assert bare.json("plan")["empty"]
    assert not bare.json("upgrade", "plan", "--to", releases().newest_platform)["path"]
