"""The Python for a project's pins. The index is the mirror's own server, with wheels that have only their metadata."""

import threading
import zipfile
from functools import partial

import pytest

from mlops_infra.client.project.python import DEFAULT, choose_python
from mlops_infra.client.project.sources import Source
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.wheels import Index
from mlops_infra.mirror.httpd import MirrorHandler, MirrorHttpServer
from mlops_infra.pod.contract.recipe import Needs


def built_for(*minors):
    return [f"cp3{minor}-cp3{minor}-manylinux_2_17_x86_64" for minor in minors]


WHEELS = {
    "old-1.0": ([*built_for(9, 10, 11), "cp313-cp313-win_amd64", "cp313-cp313t-manylinux_2_17_x86_64"], ""),
    "old-2.0": (built_for(12, 13), ""),
    "pure-1.0": (["py3-none-any"], "Requires-Dist: old<2; extra == 'fast'\n"),
    "ancient-1.0": (built_for(8, 9), ""),
    "small-1.0": (built_for(9), ""),
}


@pytest.fixture
def server(tmp_path):
    for release, (tags, requirements) in WHEELS.items():
        (folder := tmp_path / "python" / release.partition("-")[0]).mkdir(parents=True, exist_ok=True)
        for tag in tags:
            with zipfile.ZipFile(folder / f"{release}-{tag}.whl", "w") as wheel:
                wheel.writestr(f"{release}.dist-info/METADATA", f"Metadata-Version: 2.1\n{requirements}")
    (tmp_path / "python/small/small-1.0.tar.gz").touch()
    with MirrorHttpServer(("127.0.0.1", 0), partial(MirrorHandler, directory=str(tmp_path))) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def choose(server, tmp_path):
    """Returns the version, and what was said."""
    index = Index(f"http://127.0.0.1:{server.server_port}/python", tmp_path / "memory")

    def run(*lines, python_range=""):
        said = []
        python = choose_python(Tree(tmp_path, ".", {}, {}), Source(Needs(), python_range, lines), index, said.append)
        return python or DEFAULT, " ".join(said)

    return run


@pytest.mark.parametrize(
    ("line", "python"),
    [
        *((line, "3.11") for line in ("old==1.0", "Old<2", "old==1.0+cu118", "pure[fast]==1.0", "old==1.0 --hash=a:b")),
        *((line, "3.13") for line in ("old", "old<3", "pure==1.0", "unknown==1", "old==1.0; python_version<'3.12'")),
        ("ancient==1.0", "3.9"),
        ("small==1.0", "3.13"),
    ],
)
def test_the_pins_have_wheels_for_it(choose, line, python):
    assert choose(line)[0] == python


def test_it_says_why_and_keeps_to_the_projects_range(choose):
    assert choose("old==1.0") == ("3.11", "using Python 3.11, because 3.13 has no wheels of old==1.0")
    assert choose("old==1.0", python_range="!=3.11.*")[0] == "3.10"
    assert choose("old", python_range="<3.13") == ("3.12", "using Python 3.12, because the project requires <3.13")


def test_an_answer_is_remembered_and_no_answer_is_named(choose, server):
    choose("old==1.0")
    server.shutdown()
    server.server_close()
    assert choose("old==1.0")[0] == "3.11" and choose("old") == ("3.13", "")
    python, said = choose("old<2")
    assert python == "3.13" and "cannot be asked" in said
