"""Which scripts `make lint` gives to shellcheck."""

from __future__ import annotations

from maintenance.shellcheck import scripts


def test_scripts_that_are_made_in_python_are_checked() -> None:
    found = scripts()
    assert {"lock.sh", "backup-metric.sh", "alert-create.sh", "logs-etcd-follow.sh", "bundle-master-1.sh"} <= set(found)
    assert any(text.startswith("date -u; uname -a") for text in found.values()), "a section of a support bundle"
    assert any("prometheus-server" in text for text in found.values()), "a probe that is a constant"
