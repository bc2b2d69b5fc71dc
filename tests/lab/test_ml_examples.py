"""A platform with two workers and one instance of each ML store: the short examples, then its growth and an upgrade.

conda-forge's builds of PyTorch and llama.cpp stand in for the images of the examples.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from failure_site import configure
from ml_site import DOMAIN, EXAMPLES, HOSTS, User, install, ml_platform, up, wait_until_healthy, whole_instances
from platform_lab import wait_for
from ruamel.yaml import YAML
from site_stores import site_stores

from mlops_infra.lab.builds.python_image import python_image
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.oci import Image, LayerFile, files_below, layer_of_files
from mlops_infra.phases.addon.manifests import images_in

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

WORKERS = HOSTS["workers"]


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    changes = {"hosts": {"workers": WORKERS[:2]}, "versions": {"kubernetes": "1.32.3"}}
    changes["ingress"] = {"controller": "traefik"}  # what `init` writes; test_ml.py has the other one
    with ml_platform(tmp_path_factory.mktemp("ml"), monitoring={"enabled": False}, **changes) as made:
        yield made


@pytest.fixture(scope="module")
def ada(lab):
    user = User.granted(lab, "ada")
    lab.config.with_name("written.json").write_text(json.dumps(user.does("write", "first")))
    return user


def stand_in(manifest, package, program, *, is_entry):
    """Puts conda-forge's package into the lab's mirror, as the last image of this manifest."""
    if not shutil.which("micromamba"):
        pytest.skip(f"micromamba is needed for conda-forge's {package}")
    *_, reference = (image for document in YAML(typ="safe").load_all(manifest) for image in images_in(document))
    layout = MirrorLayout(default_directory())

    def make(into):
        words = ["create", "-qy", "-p", into / "root", "--relocate-prefix", "/opt/conda", "-c", "conda-forge", package]
        subprocess.run(["micromamba", *words], check=True)

    root = layout.products.product("conda-environment", {"package": package}, make) / "root"
    files = [one for one in files_below(root, "/opt/conda") if "/include/" not in one.path]
    files.append(LayerFile(b"", f"/usr/local/bin/{program}", link=f"/opt/conda/bin/{program}"))
    files.append(LayerFile(Path("/bin/dash"), "/usr/bin/sh"))  # for conda's scripts
    layers = (*python_image(reference, layout.products, print).layers, layer_of_files(files, layout.products, "conda"))
    layout.registry.put(Image(reference, layers, (program,) if is_entry else ()))


def test_validate_says_what_two_workers_mean(lab, ada):
    said = lab.run("validate").stderr
    assert "ML data has one copy" in said and "CloudNativePG 1.30 is supported on Kubernetes 1.34 to 1.36" in said
    assert {one["wanted"] for one in lab.json("ml", "status")["services"]} == {1}
    assert ada.does("lost", lab.config.with_name("written.json")) == []


def test_two_workers_train_together(lab, ada):
    stand_in(EXAMPLES / "two-workers/job.yaml", "pytorch-cpu", "torchrun", is_entry=False)
    ada.kubectl("apply", "-k", EXAMPLES / "two-workers")
    ending = "-n apps get job two-workers -o jsonpath={.status.completionTime}{.status.failed}"
    wait_for(lambda: lab.kubectl(ending), 400, 3)
    said = ada.kubectl("logs", "-l", "job-name=two-workers", "--tail=40")
    assert not lab.kubectl(ending).isdigit(), said
    lines = [line for line in said.splitlines() if " of 2: " in line]
    (weights,) = {line.partition(": ")[2] for line in lines}
    assert len(lines) == 2 and list(map(float, weights.split())) == pytest.approx([2, -1, 0.5], abs=0.02)
    nodes = ada.kubectl("get", "pods", "-l", "job-name=two-workers", "-o", "jsonpath={..nodeName}").split()
    if lab.on("worker-1", "nproc") == "2\n":  # a larger node has room for both
        assert len(set(nodes)) == 2


def test_a_language_model_streams_through_the_load_balancer(lab, ada, tmp_path):
    stand_in(EXAMPLES / "chat/chat.yaml", "llama.cpp=9222=cpu*", "llama-server", is_entry=True)
    lab("mirror", "build", "--with", "ml-backup", timeout=1500)  # for rclone
    packages = install(tmp_path, "gguf", "huggingface_hub", "safetensors", "ml_dtypes")
    converter = [sys.executable, Path(__file__).with_name("gguf_model.py"), "HuggingFaceTB/SmolLM2-135M-Instruct"]
    subprocess.run([*packages, *converter, tmp_path / "model.gguf"], check=True)
    ada.does("upload", tmp_path / "model.gguf", "chat/model.gguf")
    keys = "env | grep -E '^(AWS_(ACCESS|SECRET)|LLAMA_API_KEY)'"
    made = ada.run(
        "env",
        "LLAMA_API_KEY=open",
        "sh",
        "-c",
        f"{keys} | kubectl create secret generic chat --from-env-file=/dev/stdin",
    )
    assert made.returncode == 0, made.stderr
    ada.kubectl("apply", "-f", EXAMPLES / "chat/chat.yaml")
    ada.kubectl("rollout", "status", "deployment/chat", "--timeout=400s")
    done = ada.does("chat", f"chat.{DOMAIN}", "open", "What is the capital of France? Describe it in five sentences.")
    assert "Paris" in done["text"] and done["without_key"] == 401
    assert done["pauses"] > 10, "the tokens have come all at once"
    ada.kubectl("delete", "-f", EXAMPLES / "chat/chat.yaml")


def test_a_third_worker_brings_copies_after_a_migration(lab, ada):
    configure(lab.config, hosts={"workers": WORKERS})
    lab("lab", "up", "--yes", timeout=900)
    up(lab)
    wait_until_healthy(lab)
    assert [one["wanted"] for one in lab.json("ml", "status")["services"]] == [2, 2, 1, 3, 1]
    assert "mlops-infra ml migrate" in lab("--lab", "plan")
    lab.json("ml", "migrate", "--yes", timeout=1500)
    assert lab.json("ml", "migrate", "--delete-old-data", "--yes")["deleted"] == ["data-garage-single-0"]
    assert whole_instances(lab) == 3
    assert ada.does("lost", lab.config.with_name("written.json")) == []


def test_an_upgrade_passes_all_nodes(lab, ada):
    """The step to 1.34 would pass 1.33.13, which must be compiled."""
    lab("mirror", "build", "--kubernetes", "1.33.4", timeout=3000)
    lab.json("upgrade", "apply", "--to", "1.33.4", "--yes", timeout=3000)
    wait_until_healthy(lab)
    assert ada.does("write", "upgraded") and ada.does("lost", lab.config.with_name("written.json")) == []


def test_a_running_worker_hands_its_data_over(lab, ada):
    lab.json("workers", "remove", "worker-1", "--yes", timeout=1500)
    assert whole_instances(lab) == 2
    assert ada.does("write", "removed") and ada.does("lost", lab.config.with_name("written.json")) == []
    refused = lab.run("--lab", "workers", "remove", "worker-2", "--yes")
    assert refused.returncode == 5 and "no two of three instances" in refused.stderr


def test_a_grant_names_another_https_port(lab):
    configure(lab.config, lb={"ingress": {"https_port": 8443}})
    up(lab)
    user, file = User.granted(lab, "bob"), lab.config.with_name("other-port.json")
    assert user.variables.read_text().count(f".{DOMAIN}:8443") == 3
    file.write_text(json.dumps(user.does("write", "other-port")))
    assert len(json.loads(file.read_text())) == 5 and user.does("lost", file) == []


def test_the_site_has_its_own_stores_with_its_own_ca(lab, tmp_path):
    with site_stores(lab) as (settings, count_runs):
        wrong = {"database": settings["database"] | {"password": "no"}, "s3": settings["s3"] | {"bucket": "none"}}
        configure(lab.config, ml=wrong)
        refused = lab.run("--lab", "up", "--yes")
        assert refused.returncode == 1 and refused.stderr.count("cannot log in to") == 2
        configure(lab.config, ml=settings)
        up(lab)
        user = User.granted(lab, "eve")
        (tmp_path / "written.json").write_text(json.dumps(user.does("write", "outside")))
        assert user.does("lost", tmp_path / "written.json") == [] and count_runs() == 1
        wait_for(lambda: "postgres" not in (pods := lab.kubectl("-n mlops-ml get pods")) and "garage" not in pods)
