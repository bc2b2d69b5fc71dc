"""The programs of a pod, with real files, locks and leases. The store is a stand-in."""

import ast
import socket
import sys
from contextlib import nullcontext
from pathlib import Path
from threading import Thread

import pytest

from mlops_infra.pod.common import log
from mlops_infra.pod.common.environment import headless, shared_part
from mlops_infra.pod.common.job import refuse_another_eviction
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.install.cuda import check_driver
from mlops_infra.pod.shipping import LIBRARIES
from mlops_infra.pod.watchdogs import disk

POD = Path(log.__file__).parents[1]
SHIPPED = sorted([*POD.rglob("*.py"), *POD.with_name("common").glob("*.py")])


@pytest.mark.parametrize("file", SHIPPED, ids=lambda file: str(file.relative_to(POD.parent)))
def test_it_needs_only_python_3_10(file):
    allowed = sys.stdlib_module_names - {"tomllib", "annotationlib", "compression"} | set(LIBRARIES)
    allowed |= {"dateutil", "mlflow", "numpy", "pandas", "uvicorn"} if file.stem.startswith("model_") else set()
    if file.parent.name == "kinds":
        # A model of each kind brings its own library.
        allowed |= {"mlflow", "numpy", "pandas", "PIL", "sklearn", "xgboost"}
        allowed |= {"sentence_transformers", "torch", "transformers"}
    if file.stem == "model_media":
        allowed |= {"PIL", "soundfile", "soxr"}  # only for models that take pictures or sound
    if file.stem == "model_memory":
        allowed |= {"pyarrow"}  # only for Parquet, which MLflow reads with it
    if file.stem == "tls":
        allowed |= {"truststore"}  # only on macOS and Windows
    for node in ast.walk(ast.parse(file.read_bytes(), feature_version=(3, 10))):
        if isinstance(node, ast.Import):
            assert {one.name.partition(".")[0] for one in node.names} <= allowed
        elif isinstance(node, ast.ImportFrom):
            is_shipped = node.module.split(".")[:2] in (["mlops_infra", "pod"], ["mlops_infra", "common"])
            assert is_shipped or node.module.partition(".")[0] in allowed
            assert not {one.name for one in node.names} & {"UTC", "Self", "StrEnum", "Never", "chdir", "file_digest"}


@pytest.mark.parametrize(
    ("line", "oldest"),
    [("nvidia-cublas-cu12==12.8", 525), ("cuda-toolkit[nvcc]==13.0", 580), ("torch==2.9+cu130", 580)],
)
def test_only_an_old_driver_is_refused(line, oldest):
    check_driver(line, f"{oldest}.01\n")
    check_driver(line, "nvidia-smi: not found")
    check_driver("torch==2.9+cpu", "470.1")
    with pytest.raises(RunError, match=f"driver {oldest}. This node has {oldest - 1}"):
        check_driver(f"a==1\n{line}\n", f"{oldest - 1}.01\n")


@pytest.mark.parametrize(
    ("locked", "installed"),
    [
        ("opencv-python==4 opencv-contrib-python==5", "opencv-python-headless==4 opencv-contrib-python-headless==5"),
        ("opencv-python==4 opencv-python-headless==5", "opencv-python-headless==5"),
        ("opencv-python-stubs==1", "opencv-python-stubs==1"),
    ],
)
def test_opencv_needs_no_libgl(locked, installed):
    assert headless(locked.replace(" ", "\n") + "\n").split() == installed.split()


def test_packages_of_the_tree_are_in_no_shared_environment():
    shared = "--extra-index-url https://example.org/a\na==1\nb @ git+https://example.org/b\n"
    assert shared_part(shared + "-e .\n../a\nlibs/a\na-1-py3-none-any.whl\na @ file:///a\n") == shared


def test_only_the_last_part_of_a_log_is_saved_again(tmp_path, store, monkeypatch, capfd):
    monkeypatch.setattr(log, "LOG_PART", 10)
    lines = log.Log(tmp_path / "log")
    lines.add(b"epoch 1: 50%")
    lines.save(store, "logs")
    lines.say("end")
    lines.save(store, "logs")
    assert b"".join(store.values()).decode() == capfd.readouterr().out == "epoch 1: 50%\nmlops: end\n"
    assert [int(Path(one).stem) for one in store.uploads] == [0, 1, 1, 2]


def test_a_log_continues_at_the_clients_byte(tmp_path):
    lines, (client, server) = log.Log(tmp_path / "log"), socket.socketpair()
    lines.add(b"one two")
    (stream := Thread(target=lines._stream, args=(server,), daemon=True)).start()
    with client:
        client.sendall(b"4\n")
        assert client.recv(3, socket.MSG_WAITALL) == b"two"
        lines.add(b"three")
        assert client.recv(5, socket.MSG_WAITALL) == b"three"
    lines.add(b"unread")
    stream.join()


def test_a_full_disk_does_not_stop_the_program():
    (lines := log.Log(Path("/dev/full"))).add(b"last words")
    assert lines.tail == b"last words"


def evicted(message, **annotations):
    return {"metadata": {"annotations": annotations}, "status": {"reason": "Evicted", "message": message}}


DISK = "The node was low on resource: ephemeral-storage. Container program was using 8Ki, request is 0"
MEMORY = "The node was low on resource: memory. Container {} was using 9Gi, request is 1Gi"


@pytest.mark.parametrize(
    ("pods", "problem"),
    [
        ([evicted(DISK)] * 2, ""),
        ([evicted(MEMORY.format("agent"))], ""),
        ([evicted("Pod was rejected: The node had condition: [DiskPressure].")] * 9, ""),
        ([evicted(DISK, **{"mlops/fills-disk": "true"})], "ran out of disk space"),
        ([evicted(MEMORY.format("program"))], "ran out of memory"),
        ([evicted(DISK)] * 3, "evicted 3 times"),
    ],
)
def test_only_a_run_that_has_exhausted_its_node_stays_evicted(pods, problem):
    with pytest.raises(RunError, match=problem) if problem else nullcontext():
        refuse_another_eviction(pods, 1)


def test_a_checkpoint_in_the_hidden_cache_of_home_is_named_but_no_installers_files(tmp_path, monkeypatch):
    monkeypatch.setattr(disk, "WORK", tmp_path)
    monkeypatch.setattr("mlops_infra.pod.node_cache.leftovers._LARGE_CACHE", 2**16)
    for name, size in {"nanochat": 2**17, "pip": 2**17, "matplotlib": 1}.items():
        (tmp_path / ".cache" / name).mkdir(parents=True)
        (tmp_path / ".cache" / name / "file").write_bytes(b"1" * size)
    said = []
    disk.HomeCache(said.append).name_large_files()
    assert len(said) == 1 and "cache: ~/.cache/nanochat (" in said[0]
