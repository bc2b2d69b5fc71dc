"""`mlops pull` never loses a local file. The store, the session and the run are stand-ins."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from mlops_infra.client.pod.web import RequestError
from mlops_infra.client.pull import pull
from mlops_infra.client.tree import read_tree
from mlops_infra.errors import InfraError


@pytest.fixture
def fetch(write, store, monkeypatch):
    monkeypatch.chdir(root := write({"a": "sent", "sub/b": "sent", "link": Path("a")}))
    store.update({"run/mlops.json": b'{"code": "code"}', "code": read_tree(root).archive()})

    def run(*names, kind="notebook", overwrite=False):
        store.update({f"run/outputs/{name}": b"new" for name in names})
        about = SimpleNamespace(id="a1", kind=kind, artifacts="run")
        return pull(SimpleNamespace(tracking=store), about, None, overwrite=overwrite)

    return run


def files():
    return {str(one): one.read_bytes() for one in Path().rglob("*") if one.is_file()}


def test_a_run_has_its_own_folder(fetch):
    before = files()
    assert fetch(kind="run") == []
    assert fetch("a", kind="run") == fetch("a", kind="run") == [Path("outputs/a1/a")]
    assert files() == before | {"outputs/a1/a": b"new"}


def test_a_notebook_replaces_what_it_got_and_keeps_modes_and_links(fetch):
    Path("a").chmod(0o755)
    fetch("a", "link", "new/c")
    assert files() == {"a": b"new", "link": b"new", "new/c": b"new", "sub/b": b"sent"}
    assert (Path("a").stat().st_mode & 0o777, Path("link").is_symlink()) == (0o755, True)


@pytest.mark.parametrize(("kind", "path"), [("notebook", "sub/b"), ("notebook", "c"), ("run", "outputs/a1/c")])
def test_local_work_goes_only_with_overwrite(fetch, write, kind, path):
    write({path: "mine"})
    before = files()
    with pytest.raises(InfraError, match="other content"):
        fetch("a", "sub/b", "c", kind=kind)
    assert files() == before
    fetch(kind=kind, overwrite=True)
    assert files()[path] == b"new"


@pytest.mark.parametrize("name", ["sub", "sub/b/c", "../c", "out/c", ".GIT/config", "hooks/c", "lost"])
def test_nothing_is_written_unless_all_can_be(fetch, write, store, name):
    write({"out": write({}, "elsewhere"), "hooks": Path(".git/hooks")})
    store.errors["run/outputs/lost"] = RequestError("", 0, "the download broke off")
    before = files()
    with pytest.raises((InfraError, RequestError)):
        fetch("a", name, overwrite=True)
    assert files() == before
