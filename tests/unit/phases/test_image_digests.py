"""Images by digest: from the catalogue for public registries, from the mirror's own record for mirrored ones."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.site.context import open_site
from mlops_infra.errors import ConfigError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import pinned_digests
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.programs import install_phases
from mlops_infra.resources import ApiObjects

METRICS = "registry.k8s.io/metrics-server/metrics-server:v0.7.2"
BUSYBOX = "docker.io/library/busybox:1.36.1"
DIGEST = "sha256:" + "0" * 64
SITE = "name: site\nssh: {user: ops}\nhosts:\n  masters: [{name: m1, address: 10.0.0.11}]\n"


def objects(cluster: Cluster, context: PhaseContext) -> str:
    resources = [r for phase in install_phases(cluster, context) for step in phase.steps for r in step.resources]
    return json.dumps([manifest for r in resources if isinstance(r, ApiObjects) for manifest in r.manifests])


def test_known_digests_are_in_every_object_that_names_the_image(
    make: Callable[..., Cluster], context: PhaseContext
) -> None:
    cluster = make(metallb={"enabled": False}, ingress={"controller": "none"})
    plain = objects(cluster, context)
    assert f'"image": "{METRICS}"' in plain
    pinned = objects(cluster, replace(context, image_digests={METRICS: DIGEST, BUSYBOX: DIGEST}))
    assert f'"image": "{METRICS}@{DIGEST}"' in pinned
    assert f"{BUSYBOX}@{DIGEST}" in pinned, "also in the text of the helper pod"
    assert pinned.replace(f"@{DIGEST}", "") == plain


def digests(tmp_path: Path, mirrors: dict[str, Any] | None = None) -> dict[str, str]:
    config = tmp_path / "cluster.yaml"
    config.write_text(SITE + (f"mirrors: {json.dumps(mirrors)}\n" if mirrors else ""))
    return dict(phase_context(open_site(config)).image_digests)


def test_the_catalogues_digests_are_for_registries_without_a_mirror(tmp_path: Path) -> None:
    """A mirror that was built from source has other content under the same tags."""
    assert digests(tmp_path) == pinned_digests()
    assert digests(tmp_path, {"registries": {"registry.k8s.io": "http://10.0.0.5:5000/v2/registry.k8s.io"}}) == {}


def test_a_mirrors_record_is_used(tmp_path: Path) -> None:
    mirrors = {"registries": {"registry.k8s.io": "http://10.0.0.5:5000"}, "image_digests": "image-digests.json"}
    with pytest.raises(ConfigError, match="cannot be read"):
        digests(tmp_path, mirrors)
    (tmp_path / "image-digests.json").write_text(json.dumps({METRICS: DIGEST}))
    assert digests(tmp_path, mirrors) == {METRICS: DIGEST}
    for wrong in ("[]", "{", json.dumps({METRICS: "latest"}), json.dumps({METRICS: 1})):
        (tmp_path / "image-digests.json").write_text(wrong)
        with pytest.raises(ConfigError, match="does not contain digests"):
            digests(tmp_path, mirrors)
