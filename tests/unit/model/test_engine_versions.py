"""The versions of vLLM and llama.cpp: who gets which, and what `validate` says of them."""

import json
from datetime import date
from pathlib import Path

import pytest

from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.workbench.addon import ADDON as WORKBENCH
from mlops_infra.app.site.context import open_site
from mlops_infra.app.upgrade.addons import unsupported_parts
from mlops_infra.core import Secret
from mlops_infra.mirror.versions import MirrorPlan
from mlops_infra.model.checks.versions import check_versions
from mlops_infra.model.load import load_text
from mlops_infra.model.omitted import earlier_defaults
from mlops_infra.phases.context import PhaseContext
from mlops_infra.pod.contract.names import SETTINGS_FILE, SETTINGS_MAP
from mlops_infra.pod.contract.settings import Settings
from reference_platform import runs_as_reference

FILE = {
    "name": "site",
    "ssh": {"user": "o"},
    "hosts": {"masters": [{"name": "m1", "address": "10.0.0.2", "gpu": "nvidia"}]},
    "storage": {"class": "local-path"},
    "teams": [{"name": "vision"}],
    "ingress": {"domain": "ml.example.com"},
    "ml": {"tracking": True},
    "workbench": {"enabled": True},
}


def cluster_with(running=None, **sections):
    return load_text(json.dumps(FILE | sections), Path("cluster.yaml"), running=running).cluster


def warnings(cluster):
    findings = check_versions(cluster, date(2027, 1, 8))
    return {one.keys[1]: f"{one.message}: {one.hint}" for one in findings if one.keys[1] in ("vllm", "llama_cpp")}


def test_a_new_platform_gets_no_warning():
    assert not warnings(cluster_with())


def test_a_running_platform_keeps_its_llama_cpp_and_is_warned():
    cluster = cluster_with(earlier_defaults({}))
    assert cluster.versions.llama_cpp == "b9445"
    assert "lacks the fixes of llama.cpp#26511" in warnings(cluster)["llama_cpp"]
    assert "upgrade apply addons" in warnings(cluster)["llama_cpp"]
    assert not warnings(cluster_with(earlier_defaults({}), workbench={}))


@pytest.mark.parametrize(
    ("name", "version", "is_warned"),
    [
        ("vllm", "0.35.0", True),
        ("vllm", "0.36.0", False),
        ("llama_cpp", "b10260", True),
        ("llama_cpp", "b11000", False),
    ],
)
def test_a_chosen_version_is_compared_with_the_known_fixes(name, version, is_warned):
    assert ("lacks the fixes" in warnings(cluster_with(versions={name: version})).get(name, "")) == is_warned


def test_mlops_is_told_the_images():
    cluster = cluster_with(versions={"vllm": "0.36.0", "llama_cpp": "b11000"})
    context = PhaseContext(Secret("s"), None, None, secrets={name: Secret(name) for name in ML.secrets(cluster)})
    declared, *_ = WORKBENCH.resources(cluster, context)
    files = next(made["data"] for made in declared.manifests if made["metadata"]["name"] == SETTINGS_MAP)
    settings = Settings.from_json(files[SETTINGS_FILE])
    images = (settings.vllm_image, settings.llama_cpp_image, settings.llama_cpp_cuda_image)
    assert [image.partition(":")[2] for image in images] == ["v0.36.0", "server-b11000", "server-cuda-b11000"]


def test_an_upgrade_of_the_add_ons_replaces_the_earlier_llama_cpp(tmp_path):
    config = tmp_path / "cluster.yaml"
    config.write_text(json.dumps(FILE, indent=1))
    runs_as_reference(config)
    assert unsupported_parts(open_site(config), {}, ["llama_cpp"]) == {"llama_cpp": ("b9445", "b10920")}


def test_a_mirror_has_no_engine():
    images = MirrorPlan.of(cluster_with()).with_supported_addons().images
    assert not [image for image in images if "vllm" in image or "llama" in image]
