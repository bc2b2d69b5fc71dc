"""`mirror add`, with one mirror as the site that another one is filled from."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import httpx
import pytest

from mlops_infra.cli.main import run
from mlops_infra.mirror.httpd import MirrorHandler, MirrorHttpServer
from mlops_infra.mirror.wheels import _login, pip_settings

COMMIT = "ab" * 20
FILES = {"config.json": b"{}", "pool/config.json": b"[]", ".gitattributes": b"", "weights.bin": b"0123456789"}


@pytest.fixture(autouse=True)
def _environment() -> Iterator[None]:
    with mock.patch.dict(os.environ):
        yield


@pytest.fixture
def asked() -> list[tuple[str, str | None]]:
    return []


@pytest.fixture
def site(tmp_path: Path, asked: list[tuple[str, str | None]]) -> Iterator[str]:
    class Handler(MirrorHandler):
        def send_head(self) -> Any:
            asked.append((self.path, self.headers["Authorization"]))
            if self.path.endswith(".bin") and self.headers["Authorization"]:
                return self._send_headers(302, 0, {"Location": f"http://localhost:{server.server_port}{self.path}"})
            return super().send_head()

    model, siblings = tmp_path / "site/huggingface/org/tiny", []
    (model / COMMIT / "pool").mkdir(parents=True)
    for name, content in FILES.items():
        (model / COMMIT / name).write_bytes(content)
        digest = hashlib.sha256(content).hexdigest()
        siblings.append({"rfilename": name, "size": len(content), "blobId": digest, "lfs": {"sha256": digest}})
    for stem in ("model", COMMIT):
        (model / f"{stem}.json").write_text(json.dumps({"id": "org/tiny", "sha": COMMIT, "siblings": siblings}))
    with MirrorHttpServer(("127.0.0.1", 0), partial(Handler, directory=str(tmp_path / "site"))) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        url = f"http://127.0.0.1:{server.server_port}"
        os.environ.update(HF_ENDPOINT=f"{url}/huggingface", HF_TOKEN="secret")
        yield url
        server.shutdown()


def add(directory: Path, *words: str) -> int:
    return run(["mirror", "add", str(directory), *words])


def test_files_of_a_model_add_up_and_are_fetched_once(site: str, tmp_path: Path, asked: list[Any]) -> None:
    for glob in ("*.json", "config.*,.git*"):
        assert add(tmp_path, "--model", f"org/tiny:{glob}") == 0
    held = json.loads((tmp_path / "huggingface/org/tiny/model.json").read_text())["siblings"]
    assert {one["rfilename"] for one in held} == FILES.keys() - {"weights.bin"}
    assert sum("/resolve/" in path for path, _ in asked) == 3


def test_the_token_does_not_follow_a_redirect(site: str, tmp_path: Path, asked: list[Any]) -> None:
    assert add(tmp_path, "--model", "org/tiny:*.bin") == 0
    assert [token for _, token in asked] == ["Bearer secret", "Bearer secret", None]


def test_a_changed_file_is_not_stored(site: str, tmp_path: Path) -> None:
    (tmp_path / "site/huggingface/org/tiny" / COMMIT / "weights.bin").write_text("other")
    assert add(tmp_path, "--model", "org/tiny:*.bin") == 1
    assert not any(path.is_file() for path in (tmp_path / "huggingface").rglob("*"))


@pytest.mark.parametrize(
    ("option", "said"),
    [
        ("--model=../x", "ORG/NAME"),
        ("--model=org/other", "HF_TOKEN"),
        ("--model=org/tiny:*.onnx", "weights.bin"),
        ("--python=3.13", "nothing to add"),
    ],
)
def test_mistakes_are_explained(site: str, tmp_path: Path, capsys: Any, option: str, said: str) -> None:
    assert add(tmp_path, option) != 0
    assert said in capsys.readouterr().err


@pytest.mark.parametrize(
    ("path", "code"),
    [
        ("org/other/resolve/main/config.json", "RepoNotFound"),
        ("org/tiny/resolve/v2/config.json", "RevisionNotFound"),
        ("org/tiny/resolve/main/..%2Fmodel.json", "EntryNotFound"),
        ("api/models/org/tiny/tree/main/additional_chat_templates", "EntryNotFound"),
    ],
)
def test_the_hub_says_what_is_missing(site: str, path: str, code: str) -> None:
    reply = httpx.get(f"{site}/huggingface/{path}")
    assert (reply.status_code, reply.headers["X-Error-Code"]) == (404, code)


def test_the_hub_serves_trees_and_ranges(site: str) -> None:
    for query, paths in (("/pool", {"pool/config.json"}), ("?recursive=True", {*FILES, "pool"})):
        tree = httpx.get(f"{site}/huggingface/api/models/org/tiny/tree/main{query}").json()
        assert {one["path"] for one in tree} == paths
    reply = httpx.get(f"{site}/huggingface/org/tiny/resolve/main/weights.bin", headers={"Range": "bytes=7-"})
    assert (reply.status_code, reply.content, reply.headers["X-Repo-Commit"]) == (206, b"789", COMMIT)


def test_the_index_of_pip_is_used_unless_uv_has_one(tmp_path: Path) -> None:
    (file := tmp_path / "pip.conf").write_text("[global]\nindex_url = https://index.example/simple\n")
    with mock.patch.dict(os.environ, clear=True, HOME=str(tmp_path), PIP_CONFIG_FILE=str(file)):
        assert pip_settings()["UV_INDEX_URL"] == "https://index.example/simple"
        os.environ["UV_DEFAULT_INDEX"] = "https://other.example"
        assert "UV_INDEX_URL" not in pip_settings()


@pytest.mark.parametrize(("host", "header"), [("index.example", "Basic YTpi"), ("other.example", None)])
def test_a_login_goes_only_to_its_index(tmp_path: Path, host: str, header: str | None) -> None:
    os.environ["NETRC"] = str(tmp_path / "none")
    request = httpx.Request("GET", f"https://{host}/a.whl")
    login = _login(request.url, "--extra-index-url https://a:b@index.example/simple")
    assert next(login.auth_flow(request)).headers.get("Authorization") == header


@pytest.mark.tools
@pytest.mark.timeout(300)
@pytest.mark.long
def test_a_project_with_an_sdist_installs_from_the_mirror_alone(site: str, tmp_path: Path, capsys: Any) -> None:
    (project := tmp_path / "demo").mkdir()
    (project / "demo.py").touch()
    (project / "pyproject.toml").write_text(
        'project = {name = "demo", version = "1", dependencies = ["docopt==0.6.2"]}\n'
        'build-system = {requires = ["hatchling"], build-backend = "hatchling.build"}\n'
    )
    inodes = []
    for _ in range(2):
        assert add(tmp_path / "site", "--project", str(project), "--json") == 0
        out = capsys.readouterr().out
        inodes.append({file: file.stat().st_ino for file in tmp_path.glob("site/python/*/*")})
        assert {"jupyterlab", "mlflow_skinny"} <= {name.split("-")[0] for name in json.loads(out)["python"]}
    assert inodes[0] == inodes[1], "nothing is fetched again"
    (uv,) = tmp_path.glob("products/uv-*/bin/uv")
    options = ("--no-cache", "--no-config", f"--default-index={site}/python", f"--python={sys.executable}")
    subprocess.run([uv, "pip", "install", *options, "--target", tmp_path / "lib", "-e", project], check=True)
    assert (tmp_path / "lib/docopt.py").exists()
