"""When and from which source a mirror is built. The download itself is replaced."""

from __future__ import annotations

import http.server
import threading
from pathlib import Path

import pytest

from mlops_infra.builds import mirror as building
from mlops_infra.builds.mirror import build_mirror, ensure_built, usable_source
from mlops_infra.builds.recipes.workbench import uv_images
from mlops_infra.core import Event
from mlops_infra.mirror.build import facts_of
from mlops_infra.mirror.deb import Deb
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.oci import Image
from mlops_infra.mirror.progress import MirrorError, Say
from mlops_infra.mirror.versions import PLATFORM_PACKAGES, MirrorPlan, Versions

pytestmark = pytest.mark.tools


@pytest.fixture
def filled(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[MirrorPlan]:
    """The plans that were built from source, with one package and empty images each."""
    plans: list[MirrorPlan] = []

    def fill(layout: MirrorLayout, plan: MirrorPlan, say: Say) -> tuple[str, ...]:
        plans.append(plan)
        say("filling")
        debs = tmp_path / f"debs-{len(plans)}"
        debs.mkdir()
        names = ("kubelet", "haproxy", *(["nvidia-container-toolkit-base"] if "gpu" in plan.components else ()))
        made = [Deb(name, plan.versions.kubernetes, "x", ()).write(debs) for name in names]
        for codename in plan.codenames:
            repository = layout.repository(codename)
            repository.fill(made, keep=PLATFORM_PACKAGES)
            layout.publish(repository)
        for reference in plan.images:
            layout.registry.put(Image(reference, ()))
        return plan.images

    monkeypatch.setattr(building, "fill_from_source", fill)
    return plans


def test_a_complete_mirror_is_not_built_again(filled: list[MirrorPlan], tmp_path: Path) -> None:
    first = ensure_built(tmp_path / "m", None, "source")
    assert ensure_built(tmp_path / "m", None, "auto") == first
    assert len(filled) == 1
    assert len(first.fingerprint) == 40
    assert first.key_file.read_text().startswith("-----BEGIN PGP PUBLIC KEY BLOCK-----")


def test_a_mirror_with_the_buildable_version_of_an_add_on_is_not_built_again(
    filled: list[MirrorPlan], tmp_path: Path
) -> None:
    plan = MirrorPlan(Versions(ingress_nginx="1.11.5")).with_components("ingress")
    first = ensure_built(tmp_path / "m", None, "source", plan)
    assert "registry.k8s.io/ingress-nginx/controller:v1.11.1" in first.images
    assert ensure_built(tmp_path / "m", None, "auto", plan) == first
    assert len(filled) == 1


@pytest.mark.parametrize("order", [("1", ""), ("", "1")])
def test_a_mirror_gets_the_garage_that_the_lab_will_run(filled, tmp_path, monkeypatch, order):
    plan = MirrorPlan().with_components("garage")
    for compiled in order * 2:
        monkeypatch.setenv("MLOPS_INFRA_COMPILE_GARAGE", compiled)
        images = ensure_built(tmp_path / "m", None, "source", plan).images
        assert f"docker.io/dxflrs/garage:v{'2.5.0' if compiled else '2.2.0'}" in images
    assert len(filled) == 2


def test_a_missing_image_is_restored(filled: list[MirrorPlan], tmp_path: Path) -> None:
    made = ensure_built(tmp_path / "m", None, "source")
    repository, tag = made.images[0].rsplit(":", 1)
    (link,) = (tmp_path / "m").glob(f"registry/**/{repository}/_manifests/tags/{tag}/current/link")
    link.unlink()
    assert ensure_built(tmp_path / "m", None, "source").images == made.images
    assert len(filled) == 2


def test_added_components_stay_in_the_mirror(filled: list[MirrorPlan], tmp_path: Path) -> None:
    build_mirror(tmp_path / "m", None, "source", MirrorPlan().with_components("metallb"))
    ensure_built(tmp_path / "m", None, "source")
    assert len(filled) == 1
    MirrorLayout(tmp_path / "m").key_file.unlink()
    facts = ensure_built(tmp_path / "m", None, "source")
    assert "metallb" in filled[-1].components
    assert "quay.io/metallb/speaker:v0.14.8" in facts.images


def test_a_mirror_keeps_earlier_versions(filled: list[MirrorPlan], tmp_path: Path) -> None:
    now, later = MirrorPlan(), MirrorPlan(Versions(kubernetes="1.31.5"))
    ensure_built(tmp_path / "m", None, "source", now)
    facts = ensure_built(tmp_path / "m", None, "source", later)
    assert {"kubelet_1.31.4_amd64.deb", "kubelet_1.31.5_amd64.deb"} <= set(facts.packages["trixie"])
    assert "haproxy_1.31.4_amd64.deb" not in facts.packages["trixie"]
    assert {"registry.k8s.io/kube-proxy:v1.31.4", "registry.k8s.io/kube-proxy:v1.31.5"} <= set(facts.images)
    ensure_built(tmp_path / "m", None, "source", now)
    assert len(filled) == 2


def test_a_mirror_remembers_other_releases_and_components(filled: list[MirrorPlan], tmp_path: Path) -> None:
    large = MirrorPlan().with_components("monitoring")
    small = MirrorPlan(codenames=("trixie",)).with_components("storage")
    for plan in (large, small):
        facts = build_mirror(tmp_path / "m", None, "source", plan)
    assert facts.codenames == ("trixie", "bookworm")
    for plan in (large, small):
        ensure_built(tmp_path / "m", None, "source", plan)
    assert len(filled) == 2


def test_a_build_from_upstream_removes_only_the_stand_ins_for_other_pythons(filled, tmp_path, monkeypatch):
    monkeypatch.setattr(building, "fill_from_upstream", lambda *given: building.fill_from_source(*given[:3]))
    plan, registry = MirrorPlan().with_components("workbench"), MirrorLayout(tmp_path / "m").registry
    names = uv_images(plan.versions)
    build_mirror(tmp_path / "m", None, "source", plan)
    registry.put(Image(names["3.10"], ()))
    images = build_mirror(tmp_path / "m", None, "upstream", plan).images
    assert set(images) & set(names.values()) == {names["3.13"]}
    registry.put(Image(names["3.10"], ()))  # the official one, from `mirror add`
    assert names["3.10"] in build_mirror(tmp_path / "m", None, "upstream", plan).images


def test_a_build_without_an_add_on_keeps_its_packages(filled, tmp_path):
    build_mirror(tmp_path / "m", None, "source", MirrorPlan().with_components("gpu"))
    later = build_mirror(tmp_path / "m", None, "source", MirrorPlan(Versions(kubernetes="1.32.3")))
    assert any(name.startswith("nvidia-container-toolkit-base_") for name in later.packages["trixie"])


def test_a_missing_mirror_is_reported_with_a_remedy(tmp_path: Path) -> None:
    with pytest.raises(MirrorError) as caught:
        facts_of(tmp_path)
    assert caught.value.remedy == "mlops-infra mirror build; for the lab: mlops-infra --lab mirror build"


def test_an_unknown_component_is_refused_with_a_list() -> None:
    with pytest.raises(MirrorError) as caught:
        MirrorPlan().with_components("metalb")
    assert "metallb" in caught.value.remedy


def test_auto_selects_the_source_after_one_probe(
    filled: list[MirrorPlan], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[int] = []

    def probe() -> str:
        asked.append(1)
        return "source"

    monkeypatch.setattr(building, "usable_source", probe)
    events: list[Event] = []
    build_mirror(tmp_path / "m", events.append, "auto")
    assert len(asked) == 1
    assert "not reachable within 3 s: building the mirror from source" in events[0].text
    assert len(filled) == 1


@pytest.mark.parametrize(
    ("status", "expected"), [(200, "upstream"), (401, "upstream"), (403, "source"), (502, "source")]
)
def test_the_probe_detects_a_proxy_that_denies_access(status: int, expected: str) -> None:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_HEAD(self) -> None:
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:
            return

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        found = usable_source(f"http://127.0.0.1:{server.server_port}/v2/")
        server.shutdown()
        thread.join()
    assert found == expected


def test_the_probe_has_a_timeout() -> None:
    assert usable_source("http://127.0.0.1:1/v2/") == "source"
