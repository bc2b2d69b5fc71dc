"""The proposal for release_data.toml: newer patch releases, and nothing that a person has to decide."""

from __future__ import annotations

from importlib.resources import files

from maintenance.releases import _of_prometheus, proposal, remarks
from mlops_infra.model.releases.data import releases
from mlops_infra.model.sections.versions import Versions

OFFERED = {
    "kubernetes": ["1.36.9", "1.36.100", "1.36.101-rc.0", "1.35.1", "1.99.0", "1.5.0"],
    "containerd": ["1.7.99"],
    "metallb": ["0.99.0"],
    "flannel": [Versions().flannel],
}


def test_only_later_patch_releases_of_known_minors_are_proposed() -> None:
    text = (files("mlops_infra.model.releases") / "release_data.toml").read_text("utf-8")
    changed = [
        (old, new)
        for old, new in zip(text.splitlines(), proposal(text, OFFERED).splitlines(), strict=True)
        if old != new
    ]
    known = releases()
    pairs = ((known.kubernetes["1.36"].last, "1.36.100"), (known.containerd["1.7"].last, "1.7.99"))
    assert [new for _, new in changed] == [old.replace(a, b) for (old, _), (a, b) in zip(changed, pairs, strict=True)]


def test_new_minors_and_add_ons_are_named_for_a_person() -> None:
    assert list(remarks(OFFERED)) == [
        "kubernetes 1.99.0 is a new minor release: add it with its end of life",
        f"metallb 0.99.0 is newer than the tested {Versions().metallb}",
    ]
    assert [_of_prometheus(v) for v in ("0.53.3", "0.305.0", "0.305.1-rc.0")] == ["2.53.3", "3.5.0", "3.5.1-rc.0"]
