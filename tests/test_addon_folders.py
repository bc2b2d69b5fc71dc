"""An add-on is one folder: other code neither imports it nor asks for it by name."""

import ast
import re
import subprocess
import sys
from dataclasses import fields
from pathlib import Path

import pytest

from mlops_infra.addons.monitoring.dashboard_json import board_json
from mlops_infra.cli.parts import PARTS
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.mirror.versions import DEFAULT_COMPONENTS, Versions
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.phases.addon.capabilities import IsMonitored
from mlops_infra.phases.addon.declaration import Addon
from mlops_infra.phases.addon.registry import FOLDERS, addons

ROOT = Path(__file__).parents[1]
SOURCE = ROOT / "src/mlops_infra"
THEIR_OWN = (
    "model/",
    "lab/",
    "builds/",
    "cli/access.py",
    "cli/logs.py",
    *(f"addons/{name}/" for name in FOLDERS),
    *(f"cli/{name}.py" for name in FOLDERS),
)
"""Their sections of cluster.yaml, their builds and stand-ins, their folders, and their commands."""
SETTINGS = {
    "app/backup/create.py": "monitoring.enabled",  # whether anything reads the time of a backup
    "app/smoke/basic.py": "ingress.domain ingress.tls metallb.asked_for",  # as a user's Service and Ingress would
    "app/smoke/full.py": "metallb.asked_for",
    "app/user_files/tls.py": "ingress.domain ingress.tls",  # it reads all certificate files
    "cli/lab.py": "ingress.domain",
    "app/next_steps.py": "ingress.domain",  # the DNS record that `up` asks for
    "app/restore/move.py": "ingress.domain",  # the DNS record that has to follow
    "app/site/first_install.py": "ml.has_own_stores",  # whether a new platform needs the decision about backups
    "app/status.py": "ingress.domain ml.has_stores",  # whether it reads the ingress's address, and the grants
    # Only ML stores need the decision about backups, and the key of monitoring applies without monitoring too.
    "doctor/checks/backup.py": "ml.has_own_stores monitoring.backup_max_age",
    "doctor/evidence/prometheus.py": "has_monitoring",  # whether the alerts of other add-ons can be asked for
    "doctor/probes.py": "ingress.component",  # HAProxy's backend
    "migrations/private_images.py": "ml.running ml.shared_images",  # the migrations of add-ons are in that folder too
    "migrations/seaweedfs.py": "ml_stores",
    "migrations/wide_rights.py": "ml.has_object_store ml.registry",
    "mirror/versions.py": "ml_store",  # a mirror also has the store to which a platform would migrate
    "phases/kubeadm/config.py": "metallb.enabled",  # kube-proxy in IPVS mode would answer ARP for its addresses
    "phases/lb/phase.py": "ingress.health_path",
    "phases/preflight/checks.py": "ml.has_own_stores",  # whether its script measures the disk of the volumes
    "phases/preflight/data_paths.py": "ml.has_object_store ml.object_store_nodes",  # where its reserve applies
    "phases/preflight/ports.py": "ingress.controller",  # whether HAProxy has a backend
}
"""The settings of add-ons that other code reads. `network` and `storage` describe the platform, with any provider."""


def mentions(text):
    """The imports of add-ons, the comparisons and matches with their names, and the uses of their settings."""
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Import | ast.ImportFrom):
            names = (f"{getattr(node, 'module', '')}.{one.name}" for one in node.names)
            yield from (name for name in names if re.search(rf"mlops_infra\.addons\.({'|'.join(FOLDERS)})\b", name))
        elif isinstance(node, ast.Compare | ast.MatchValue):
            sides = (one for side in ast.iter_child_nodes(node) for one in getattr(side, "elts", [side]))
            yield from (one.value for one in sides if isinstance(one, ast.Constant) and one.value in FOLDERS)
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Attribute | ast.Name):
            sections = "ingress|logging|metallb|metrics|ml|monitoring"
            yield from re.findall(rf"cluster\.((?:{sections})\.\w+|ml_\w+|has_monitoring\w*)$", ast.unparse(node))


def test_other_code_knows_no_add_on():
    files = {str(path.relative_to(SOURCE)): path for path in SOURCE.rglob("*.py")}
    found = {name: set(mentions(path.read_text())) for name, path in files.items() if not name.startswith(THEIR_OWN)}
    assert {name: " ".join(sorted(words)) for name, words in found.items() if words} == SETTINGS


@pytest.mark.parametrize(
    "code",
    [
        "from mlops_infra.addons import ml",
        "import mlops_infra.addons.gpu.host",
        "part == 'logging'",
        "name in ('a', 'queue')",
        "context.cluster.ml.tracking",
    ],
)
def test_each_kind_of_mention_is_found(code):
    assert list(mentions(code))


def test_the_lists_have_every_folder_and_the_declaration_stays_small():
    assert {path.parent.name for path in SOURCE.glob("addons/*/addon.py")} == set(FOLDERS)
    assert len(fields(Addon)) <= 12
    logs, mirror = (set(re.findall(r"[\w-]+", (SOURCE / f"cli/{name}.py").read_text())) for name in ("logs", "mirror"))
    for addon in addons():
        assert addon.name in PARTS[addon.name].phases
        assert addon.logs.keys() <= logs and addon.release["images"].keys() <= mirror | set(DEFAULT_COMPONENTS)


@pytest.mark.parametrize("folder", FOLDERS)
def test_a_declaration_can_be_imported_first_and_loads_only_capabilities_from_higher_layers(folder):
    code = f"import sys, mlops_infra.addons.{folder}.addon; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True)
    higher = re.findall(r"mlops_infra\.(?:app|builds|cli|doctor|lab|mirror|ui)\b\S*", loaded)
    capabilities = r"mlops_infra\.((app|ui)(\.capabilities\S*)?|app\.guards(\.capability)?)"
    assert [name for name in higher if not re.fullmatch(capabilities, name)] == []


def test_the_architecture_page_shows_the_real_tree():
    page = (ROOT / "docs/explanation/architecture.md").read_text()
    name, lines = re.search(r"```text\n(src/mlops_infra/addons/\S+)\n(.*?)```", page, re.DOTALL).groups()
    files = (path for path in (ROOT / name).rglob("*") if path.is_file() and path.suffix != ".pyc")
    assert {line.split()[0] for line in lines.splitlines()} == {str(path.relative_to(ROOT / name)) for path in files}


@pytest.mark.parametrize("addon", addons(), ids=FOLDERS)
def test_its_checks_images_and_dashboards_can_be_read(addon):
    assert addon.checks.CHECKS.keys() <= {check.id for check in CHECKS}, "CHECKS names a check that does not exist"
    assert addon_images(addon.folder.name, Versions()) or not addon.release["images"]
    for board in addon.all_dashboards() if isinstance(addon, IsMonitored) else ():
        assert board["title"] in board_json(board)
