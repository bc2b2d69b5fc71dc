"""Charts, rendered by the real Helm, and what a plan makes of them and of Helm's records."""

import base64
import gzip
import json
import shutil
from base64 import b64encode
from pathlib import Path

import pytest

from mlops_infra.app.scope import Request
from mlops_infra.app.user_addons.helm import Helm, cached, chart_path
from mlops_infra.app.user_addons.mirror import mirror_addons
from mlops_infra.app.user_addons.prepare import prepare
from mlops_infra.builds.conda import helm_from_conda
from mlops_infra.core import Facts, Secret, Shell
from mlops_infra.mirror import Homes, default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.model.site import Site
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.user_addons.helm import LABEL
from mlops_infra.phases.user_addons.phase import with_user_addons
from mlops_infra.phases.user_addons.removal import Removed
from mlops_infra.render.catalogue import HELM_FROM_CONDA, helm_builds
from reference_platform import reference_cluster

CHARTS, PASSWORD = Path(__file__).parents[2] / "lab/charts", "S3cr&t/word"
SHOP = {"name": "shop", "chart": str(CHARTS / "shop"), "secrets": {"auth.password": PASSWORD}}


@pytest.fixture
def helm(tmp_path, monkeypatch):
    """From a mirror that was built from source, into an empty cache."""
    program = tmp_path / "files" / HELM_FROM_CONDA.mirror_path
    program.parent.mkdir(parents=True)
    program.symlink_to(helm_from_conda(MirrorLayout(default_directory()).products))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return Helm((tmp_path / "files").as_uri())


@pytest.mark.parametrize("system", ["linux-amd64", "darwin-arm64"])
def test_a_mirror_of_an_earlier_release_still_has_a_helm_for_us(system):
    paths = [one.mirror_path for one in helm_builds(system, has_mirror=True)]
    assert paths[:2] == [f"helm/v{version}/helm-v{version}-{system}.tar.gz" for version in ("4.2.4", "4.2.0")]
    assert [one.version for one in helm_builds(system, has_mirror=False)] == ["4.2.4"]


def cluster_with(*addons):
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1"}]}
    return reference_cluster({"name": "a", "ssh": {"user": "u"}, "hosts": hosts, "addons": addons})


def resources(tmp_path, helm, *addons):
    cluster = cluster_with(*addons)
    prepared = prepare(cluster, Site(tmp_path / "cluster.yaml"), helm)
    context = PhaseContext(Secret("key"), lambda _: b"", lambda _: b"", addons=prepared)
    return [phase.steps[0].resources[0] for phase in with_user_addons(cluster, context, ())[1:]]


def installed(release, **labels):
    """Facts with Helm's record of exactly this release."""
    manifest = "\n---\n".join(map(json.dumps, release.lookup.objects))
    record = {"chart": {"metadata": {"version": "1.0.0"}}, "config": release.chart.values, "manifest": manifest}
    data = {"release": b64encode(b64encode(gzip.compress(json.dumps(record).encode()))).decode()}
    labels = {"version": "1", "status": "deployed", LABEL: release.chart.digest, **labels}
    secret = {"metadata": {"name": "v1", "namespace": "default", "labels": labels}, "data": data}
    return Facts({probe: (secret,) for probe in release.probes() if getattr(probe, "resource", "") == "secrets"})


@pytest.mark.tools
def test_helm_runs_only_for_what_is_new(tmp_path, helm, monkeypatch):
    (first,) = resources(tmp_path, helm, SHOP)
    monkeypatch.setattr(Helm, "_run", None)
    (again,) = resources(tmp_path, helm, SHOP)
    assert again.lookup == first.lookup
    assert again.diff(installed(first)).is_wait, "nothing is known about its pods"
    assert "revision 1 is failed" in again.diff(installed(first, status="failed")).reason


@pytest.mark.tools
def test_no_plan_script_or_cache_has_a_secret_also_not_a_former_one(tmp_path, helm):
    (before,), (after,) = resources(tmp_path, helm, SHOP), resources(tmp_path, helm, SHOP | {"secrets": {}})
    changes = [before.diff(Facts(dict.fromkeys(installed(before), ()))), after.diff(installed(before))]
    assert changes[1].reason == "values differ: auth.password"
    assert "[DATABASE].value: ********" in changes[1].diff and "image: busybox" in changes[0].diff
    texts = [text for one in changes for text in (one.diff, *(getattr(a, "script", "") for a in one.actions))]
    texts += [file.read_text("latin-1") for file in (tmp_path / "cache").glob("*/charts/*")]
    assert not [text for text in texts if "S3cr" in text]


@pytest.mark.tools
def test_a_value_that_becomes_null_is_a_change(tmp_path, helm):
    (tmp_path / "values.yaml").write_text("greeting: null\n")
    (before,), (after,) = resources(tmp_path, helm, SHOP), resources(tmp_path, helm, SHOP | {"values": "values.yaml"})
    assert after.diff(installed(before)).reason == "values differ: greeting"


@pytest.mark.tools
def test_an_archive_and_a_chart_of_the_mirror_need_no_repository(tmp_path, helm):
    (folder,) = resources(tmp_path, helm, SHOP)
    (tmp_path / "shop.tgz").write_bytes(folder.chart.archive)
    (tmp_path / "wrong.tgz").write_text("<html>")
    remote = {"name": "remote", "chart": {"repository": "oci://charts.invalid/a", "name": "shop", "version": "1.0.0"}}
    target = tmp_path / "files" / chart_path(type(folder.addon)(**remote).chart)
    target.parent.mkdir(parents=True)
    shutil.copy(tmp_path / "shop.tgz", target)
    *good, wrong = resources(tmp_path, helm, SHOP | {"chart": "shop.tgz"}, remote, {"name": "w", "chart": "wrong.tgz"})
    assert [one.chart.version for one in good] == ["1.0.0", "1.0.0"]
    assert wrong.problem == "wrong.tgz is not the archive of a chart"


def test_one_object_has_one_owner(tmp_path):
    (tmp_path / "m.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
    _, second = resources(tmp_path, Helm(None), *({"name": name, "manifests": "m.yaml"} for name in "ab"))
    assert second.problem.startswith("ConfigMap default/a belongs to the add-on a")


def test_a_damaged_cache_is_made_again(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert (cached("key", lambda: b"first"), cached("key", lambda: b"second")) == (b"first", b"first")
    (file,) = tmp_path.glob("*/charts/*")
    file.write_bytes(file.read_bytes()[:-1])
    assert cached("key", lambda: b"third") == b"third"


def test_restores_and_other_commands_leave_add_ons_alone():
    assert Request(Path()).has_addons and Request(Path(), phases=frozenset({"addons"})).has_addons
    for other in ({"restores": True}, {"follows": True}, {"phases": frozenset({"lb"})}):
        assert not Request(Path(), **other).has_addons


@pytest.mark.parametrize(
    ("metadata", "namespace"),
    [
        ("metadata:\n  name: orders\n", "shop"),
        ("metadata:\n  name: orders\n  namespace:\n", "shop"),
        ("metadata:\n  name: orders\n  labels:\n    namespace: label\nspec:\n  namespace: field\n", "shop"),
        ('metadata:\n  name: orders\n\n# where\n  namespace: "databases" # shared\n', "databases"),
        ("metadata:\n    name: orders\n    namespace: databases\n", "databases"),
        ("x: &there databases\nmetadata:\n  name: orders\n  namespace: *there\n", "databases"),
        ("metadata: {name: orders, namespace: databases}\n", "databases"),
    ],
)
def test_the_claims_of_a_removed_chart_are_kept_in_the_namespace_of_their_owner(metadata, namespace):
    release = json.dumps({"manifest": f"---\napiVersion: postgresql.cnpg.io/v1\nkind: Cluster\n{metadata}"})
    record = base64.b64encode(base64.b64encode(gzip.compress(release.encode()))).decode()
    labels = {"name": "shop", "version": "1", "status": "deployed"}
    secret = {"metadata": {"name": "s", "namespace": "shop", "labels": labels}, "data": {"release": record}}
    removed = Removed((), Shell("helm", ""))
    change = removed.diff(Facts({removed._releases: (secret,)}))
    assert change.actions[1].stdin == f"Cluster {namespace} orders\n".encode()


def chart_with(tmp_path, template):
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("{apiVersion: v2, name: own, version: 1.0.0}")
    settings = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: own}\n"
    (tmp_path / "chart/templates/own.yaml").write_text(f"{template}\n{settings}")
    return {"name": "own", "chart": "chart"}


def requiring(condition):
    return f'{{{{ if not ({condition}) }}}}{{{{ fail "it is missing" }}}}{{{{ end }}}}'


@pytest.mark.tools
def test_a_chart_finds_the_kinds_of_kubernetes(tmp_path, helm):
    addon = chart_with(tmp_path, requiring('.Capabilities.APIVersions.Has "policy/v1/PodDisruptionBudget"'))
    (release,) = resources(tmp_path, helm, addon)
    assert [one["kind"] for one in release.lookup.objects] == ["ConfigMap"]


@pytest.mark.tools
@pytest.mark.parametrize(
    "template",
    [
        requiring('lookup "v1" "Secret" "default" "login"'),
        requiring('.Capabilities.APIVersions.Has "example.org/v1"'),
        '# {{ (lookup "v1" "Secret" "default" "login").data.password | b64dec }}',
    ],
)
def test_a_chart_that_needs_the_cluster_is_left_to_helm_on_a_master(tmp_path, helm, template):
    (release,) = resources(tmp_path, helm, chart_with(tmp_path, template))
    change = release.diff(Facts(dict.fromkeys(installed(release), ())))
    assert "Helm renders it on a master" in change.diff and "upgrade --install" in change.actions[-1].script
    assert release.diff(installed(release)) is None


@pytest.mark.tools
def test_a_chart_that_fails_for_its_values_is_refused(tmp_path, helm):
    (broken,) = resources(tmp_path, helm, chart_with(tmp_path, requiring(".Values.name")))
    assert "it is missing" in broken.problem


@pytest.mark.tools
def test_a_mirror_is_not_complete_without_the_images_of_an_unrendered_chart(tmp_path, helm):
    cluster = cluster_with(chart_with(tmp_path, requiring('lookup "v1" "Secret" "default" "login"')))
    with pytest.raises(MirrorError) as raised:
        mirror_addons(cluster, tmp_path / "cluster.yaml", tmp_path, Homes(), lambda _: None)
    assert "`images`" in raised.value.details and "it is missing" in raised.value.details
