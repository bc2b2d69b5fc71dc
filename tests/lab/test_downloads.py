"""What the mirror lacks is refused before anything is written, on a running platform."""

import pytest

from mlops_infra.model.edit import set_value

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1800),
    pytest.mark.covers("app/downloads", "templates/downloads"),
    pytest.mark.independent,
]


@pytest.fixture
def untouched(platform):
    """The platform; the test must not start a run or take a backup."""
    text, before = platform.config.read_text(), {*platform.state.glob("*/*")}
    yield platform
    platform.config.write_text(text)
    assert not [path for path in {*platform.state.glob("*/*")} - before if path.parent.name in ("runs", "backups")]
    assert platform.on("worker-1", "ls -d /var/tmp/mlops-infra.* 2>/dev/null; :") == ""


def test_up_refuses_a_missing_package_and_a_missing_image(untouched):
    set_value(untouched.config, ("versions", "metrics_server"), "0.6.0")
    set_value(untouched.config, ("versions", "containerd"), "1.7.1")
    done = untouched.run("--lab", "up", "--yes")
    said = " ".join(done.stderr.split())
    assert done.returncode == 1 and "Nothing was changed" in said
    assert "no repository has the package containerd.io 1.7.1" in said and "1.7.27" in said
    assert "metrics-server:v0.6.0 cannot be pulled" in said and "v0.7.2" in said


def test_upgrade_refuses_a_release_that_the_mirror_lacks(untouched):
    done = untouched.run("--lab", "upgrade", "apply", "--to", "1.32.1", "--yes")
    said = " ".join(done.stderr.split())
    assert done.returncode == 1 and "Nothing was changed" in said
    assert "no repository has the packages kubelet, kubeadm, kubectl 1.32.1" in said
    assert "kube-apiserver:v1.32.1 cannot be pulled" in said and "v1.31.4" in said
