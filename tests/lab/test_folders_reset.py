"""`reset` while a pod has a folder of `ml.folders`. It uninstalls its platform, also one that was running before."""

import pytest
from folder_site import UP, add_folder, contents, create_pod
from ml_site import HOSTS, ml_platform

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600), pytest.mark.covers("addons/folders")]


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    hosts = {"masters": [{**HOSTS["masters"][0], "taints": []}], "workers": None}
    with ml_platform(tmp_path_factory.mktemp("folders"), hosts=hosts, ml=None) as made:
        yield made


def test_reset_changes_nothing_in_a_folder_that_is_in_use(lab):
    node = max(lab.nodes())
    before = add_folder(lab, node, "apps")
    lab(*UP)
    stay = "import os, time; os.chdir('/train'); time.sleep(86400)"
    assert "created" in create_pod(lab, "apps", stay, readOnly=True)
    lab.kubectl("-n apps wait pod/reader --for=condition=Ready --timeout=180s")
    assert "/volume-subpaths/mlops-folder-" in lab.on(node, "cat /proc/mounts")
    lab.json("reset", "--yes", "--no-backup", "--allow-volume-loss", "--allow-result-loss", timeout=1200)
    assert contents(lab, node) == before
    assert "mlops-folder" not in lab.on(node, "cat /proc/mounts")
