"""New files get supported releases, and every default has evidence that it can be installed."""

import tomllib
from datetime import date
from importlib.resources import files

from mlops_infra.app.init.answers import Answers, NewHost
from mlops_infra.app.init.new_config import compose
from mlops_infra.model.checks.versions import check_versions
from mlops_infra.model.load import load_text
from mlops_infra.model.releases.addons import components, supported_addons
from mlops_infra.model.releases.data import releases
from mlops_infra.model.sections import versions

EVIDENCE = tomllib.loads((files("mlops_infra.model.releases") / "release_evidence.toml").read_text())
for name, one in components().items():
    EVIDENCE[name] = {version: {kind} for kind in ("named", "seen") for version in getattr(one, kind)}


def new_cluster(tmp_path, **more):
    text = compose(Answers("c", "ops", [NewHost("m1", "10.0.0.11")], **more))
    return load_text(text, tmp_path / "cluster.yaml").cluster


def test_every_default_has_evidence():
    for kubernetes in (versions.Versions().kubernetes, *(f"{minor}.0" for minor in releases().together)):
        for name, version in versions.tested_with(kubernetes).items():
            assert version in EVIDENCE[name], f"{name} {version}"


def test_a_default_that_has_moved_was_seen():
    new = supported_addons(releases().newest_platform)
    new |= {"kubernetes": releases().newest_platform}
    new |= {"containerd": versions.tested_with(releases().newest_platform)["containerd"]}
    for name, version in new.items():
        evidence = EVIDENCE[name].get(version, {})
        # A fix against data loss does not wait for other projects to use it.
        is_urgent = any(fix.harm for fix in releases().fixes if fix.component == name)
        assert "seen" in evidence or (is_urgent and "named" in evidence), f"{name} {version}"


def test_a_new_file_has_supported_versions_only(tmp_path):
    (finding,) = check_versions(new_cluster(tmp_path), date(2026, 12, 26))
    assert finding.keys == ("versions", "containerd") and "no package of it was seen yet" in finding.hint


def test_a_new_file_for_an_old_kubernetes_gets_what_runs_with_it(tmp_path):
    found = new_cluster(tmp_path, kubernetes="1.33.13").versions
    assert (found.metrics_server, found.grafana) == ("0.7.2", "12.4.15")


def test_a_file_that_names_only_kubernetes_gets_current_add_ons():
    found = versions.Versions(kubernetes="1.37.3")
    assert (found.grafana, found.prometheus, found.local_path) == ("12.4.15", "3.13.5", "0.0.37")
