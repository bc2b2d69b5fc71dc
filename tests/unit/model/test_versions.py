"""Which versions follow that of Kubernetes, and which stay."""

from __future__ import annotations

import pytest

from mlops_infra.model.releases.data import releases
from mlops_infra.model.sections.versions import Versions, following

NEWEST = releases().newest_platform


@pytest.mark.parametrize(
    ("named", "containerd"),
    [
        ({}, "2.3.6"),
        ({"kubernetes": "1.31.4"}, "1.7.27"),
        ({"kubernetes": "1.35.12"}, "1.7.27"),
        ({"kubernetes": "1.36.8"}, "2.3.6"),
        ({"kubernetes": "1.37.3"}, "2.3.6"),
        ({"kubernetes": "1.36.8", "containerd": "2.2.10"}, "2.2.10"),
    ],
)
def test_what_a_file_does_not_name_follows_kubernetes(named: dict[str, str], containerd: str) -> None:
    assert Versions(**named).containerd == containerd  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("named", "to", "changes"),
    [
        ({"kubernetes": "1.31.4"}, "1.32.13", {}),
        ({"kubernetes": "1.31.4"}, "1.36.8", {"containerd": "2.3.6"}),
        ({"kubernetes": "1.31.4", "containerd": "1.7.27"}, "1.36.8", {"containerd": "2.3.6"}),
        ({"kubernetes": "1.31.4", "containerd": "1.7.36"}, "1.36.8", {}),
        (
            {"kubernetes": "1.36.8", "flannel": "0.26.7", "metallb": "0.14.8"},
            "1.37.3",
            {"flannel": "0.28.11", "metallb": "0.16.2"},
        ),
        ({"kubernetes": "1.36.8"}, "1.31.4", {"containerd": "1.7.27"}),
    ],
    ids=["same set", "next set", "named, but as tested", "pinned", "add-ons", "back to the running version"],
)
def test_an_upgrade_changes_what_follows_kubernetes(named: dict[str, str], to: str, changes: dict[str, str]) -> None:
    assert following(Versions(**named), to) == {"kubernetes": to, **changes}  # type: ignore[arg-type]
