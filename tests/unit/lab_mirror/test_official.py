"""The images of the lab have what the official ones have."""

import io
import json
import subprocess
import tarfile

import pytest

from mlops_infra.builds.official import like_official, official
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.oci import Image, LayerFile, layer_of_files
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.mirror.versions import ASKED_COMPONENTS, OPTIONAL_COMPONENTS, MirrorPlan

pytestmark = pytest.mark.tools

COREDNS = "registry.k8s.io/coredns/coredns:v1.11.3"


@pytest.fixture
def make(tmp_path):
    for name in ("busybox", "bash"):
        (tmp_path / name).write_text(name)
    cache = Cache(tmp_path / "cache")

    def made(reference, *paths, may_bind=False, entrypoint=()):
        layer = layer_of_files([LayerFile(b"x", path, may_bind=may_bind) for path in paths], cache, "x")
        return like_official(Image(reference, (layer,), entrypoint), tmp_path, cache)

    return made


def entries(image):
    """The file system after all layers, as containerd applies them: path to (entry, content)."""
    found = {}
    for layer in image.layers:
        with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["zstdcat", layer.blob]))) as tar:
            for entry in tar:
                if "/.wh." in entry.name:
                    del found["/" + entry.name.replace("/.wh.", "/")]
                elif not entry.isdir():
                    found["/" + entry.name] = entry, tar.extractfile(entry).read() if entry.isreg() else b""
    return found


def test_every_image_of_a_mirror_has_facts_with_a_dockerfile():
    plan = MirrorPlan().with_components(*OPTIONAL_COMPONENTS, *ASKED_COMPONENTS)
    for reference in {*plan.images, *plan.with_kubernetes("1.37.3").images}:
        assert "dockerfile" in official(reference).source.lower(), reference
    with pytest.raises(MirrorError, match="nothing is known"):
        official("example.org/other:1")


def test_coredns_has_its_user_and_its_file_capability(make):
    image = make(COREDNS, "/coredns", may_bind=True)
    settings = json.loads(image.config())["config"]
    assert (settings["User"], settings["Entrypoint"]) == ("nonroot:nonroot", ["/coredns"])
    files = entries(image)
    assert set(files) == {"/coredns", "/etc/passwd", "/etc/group"}
    assert b"nonroot:x:65532:65532:" in files["/etc/passwd"][1]
    assert "SCHILY.xattr.security.capability" in files["/coredns"][0].pax_headers


def test_an_image_without_a_program_or_a_capability_is_refused(make):
    with pytest.raises(MirrorError, match="lacks the capability of /coredns"):
        make(COREDNS, "/coredns")
    with pytest.raises(MirrorError, match="lacks /coredns"):
        make(COREDNS, "/bin/coredns", may_bind=True)


@pytest.mark.parametrize(
    ("tag", "has", "lacks"),
    [("3.5.15-0", "sh", "etcdutl"), ("3.6.4-0", "sh", "etcdutl"), ("3.6.5-0", "etcdutl", "sh")],
)
def test_etcd_has_either_a_shell_or_etcdutl(make, tag, has, lacks):
    image = make(f"registry.k8s.io/etcd:{tag}", *(f"/usr/local/bin/{name}" for name in ("etcd", "etcdctl", "etcdutl")))
    names = {path.rpartition("/")[2] for path in entries(image)}
    assert {"etcd", "etcdctl", has} <= names
    assert not {lacks, "ls", "cat"} & names


@pytest.mark.parametrize(("arguments", "passed"), [(["--ping"], "--ping"), (["traefik", "version"], "version")])
def test_a_start_script_runs_the_program_with_its_flags(make, arguments, passed):
    image = make("docker.io/library/traefik:v3.7.13", "/usr/local/bin/traefik", entrypoint=("echo", "started"))
    script = entries(image)[image.entrypoint[0]][1].decode()
    assert subprocess.check_output(["sh", "-c", script, "sh", *arguments], text=True) == f"started {passed}\n"
