"""Output of `mirror`."""

from __future__ import annotations

import io
import json
from dataclasses import replace
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from mlops_infra.builds import mirror as building
from mlops_infra.cli.main import run
from mlops_infra.mirror import MirrorFacts, MirrorServer
from mlops_infra.model.sections.mirrors import Mirrors
from mlops_infra.ui import mirror as ui


def facts(tmp_path: Path) -> MirrorFacts:
    return MirrorFacts(
        directory=tmp_path,
        source="source",
        fingerprint="A" * 40,
        key_file=tmp_path / "apt/key.asc",
        images=("ghcr.io/a/b:1", "registry.k8s.io/pause:3.10"),
        codenames=("trixie",),
        packages={"trixie": ("kubelet_1.31.4-1.1_amd64.deb", "libc6_2.41_amd64.deb")},
        files=("flannel/v1/a.yml",),
    )


def test_the_printed_settings_are_valid(tmp_path: Path) -> None:
    server = MirrorServer(tmp_path, "10.0.0.5", files_port=81, registry_port=82)
    document = YAML(typ="safe").load(ui.settings(facts(tmp_path), server))
    mirrors = Mirrors(**document["mirrors"])
    assert mirrors.apt[0].url == "http://10.0.0.5:81/apt/{codename}"
    assert mirrors.apt[0].fingerprint == "A" * 40
    assert mirrors.registries == {
        "ghcr.io": "http://10.0.0.5:82/v2/ghcr.io",
        "registry.k8s.io": "http://10.0.0.5:82/v2/registry.k8s.io",
    }
    assert mirrors.files == "http://10.0.0.5:81/files"


def test_output_has_the_documented_fields(tmp_path: Path, root: Path) -> None:
    out = io.StringIO()
    ui.show(facts(tmp_path), as_json=True, out=out)
    shape = json.loads(out.getvalue())
    documented = (root / "docs/reference/mirror.md").read_text()
    assert all(f'"{key}"' in documented for key in shape)
    out = io.StringIO()
    ui.show(facts(tmp_path), as_json=False, out=out)
    assert "kubelet_1.31.4" in out.getvalue()
    assert "libc6" not in out.getvalue()


def test_an_empty_directory_is_reported_with_a_remedy(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["mirror", "status", str(tmp_path)]) == 1
    assert "mlops-infra mirror build" in capsys.readouterr().err


def test_a_home_without_an_address_is_a_usage_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    line = ["mirror", "build", str(tmp_path), "--home", "https://registry.k8s.io", "-c", str(tmp_path / "none.yaml")]
    assert run(line) == 64
    assert "PUBLIC=URL" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "expected"),
    [((), "upstream"), (("--from=auto",), "upstream"), (("--from=source",), "source"), (("--lab",), "source")],
)
def test_only_the_lab_falls_back_to_stand_ins(tmp_path, monkeypatch, words, expected):
    origins = []

    def fill(directory, _plan, origin, _say):
        origins.append(origin.name)
        return facts(directory)

    monkeypatch.setattr(building, "usable_source", lambda: "source")
    monkeypatch.setattr(building, "fill_mirror", fill)
    monkeypatch.setattr("mlops_infra.mirror.facts_of", facts)
    assert run(["mirror", "build", str(tmp_path), "-c", str(tmp_path / "none.yaml"), *words]) == 0
    assert origins == [expected]


def test_the_workbench_is_pointed_only_at_what_the_mirror_has(tmp_path: Path) -> None:
    server, empty = MirrorServer(tmp_path, "10.0.0.5"), facts(tmp_path)
    assert "workbench" not in ui.settings(empty, server)
    for held, line in (
        (replace(empty, python=("a-1.tar.gz",)), "package_index: http://10.0.0.5:8080/python"),
        (replace(empty, models=("org/a",)), "hf_endpoint: http://10.0.0.5:8080/huggingface"),
    ):
        assert ui.settings(held, server).endswith(f"\nworkbench:\n  {line}\n")
