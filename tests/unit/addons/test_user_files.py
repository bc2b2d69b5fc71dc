"""`addons` in cluster.yaml, and the files that it names."""

import pytest

from mlops_infra.app.user_addons.files import manifests_of, values_of
from mlops_infra.app.user_files.validate import validate_site
from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.kubernetes import kubernetes_documents
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.sections.addons import UserAddon

SITE = "name: a\nssh: {user: u}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\n"
MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n"


def objects(tmp_path, text):
    (tmp_path / "team.yaml").write_text(text)
    return manifests_of(UserAddon(name="team", namespace="ours", manifests="team.yaml"), tmp_path)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        *[("yes", True), ("Off", False), ("'yes'", "yes"), ("yEs", "yEs"), ("~", None), ("0644", 420), ("0x1f", 31)],
        *[("1_000", 1000), ("1e3", 1000.0), ("1:30", "1:30"), ("2026-01-01", "2026-01-01"), ("=", "=")],
        *[("!!str 12", "12"), ("{80: a, on: b}", {"80": "a", "true": "b"}), ("1.2.3", "1.2.3")],
        ("[&a {x: 1, z: 1}, {z: 2, <<: *a}]", [{"x": 1, "z": 1}, {"x": 1, "z": 2}]),
    ],
)
def test_values_mean_what_they_mean_to_kubernetes(text, value):
    assert kubernetes_documents(f"key: {text}") == [{"key": value}]


def test_later_values_are_merged_over_earlier_ones(tmp_path):
    (tmp_path / "a.yaml").write_bytes(b"\xef\xbb\xbfimage: {tag: a, name: x}\r\nargs: [1]\r\n")
    (tmp_path / "b.yaml").write_text("image: {tag: b}\nargs: [2]\n")
    (tmp_path / "empty.yaml").write_text("# nothing\n")
    addon = UserAddon(name="a", chart="c", values=["a.yaml", "b.yaml", "empty.yaml"])
    assert values_of(addon, tmp_path) == {"image": {"tag": "b", "name": "x"}, "args": [2]}


def test_objects_get_the_namespace_unless_their_kind_has_none(tmp_path):
    role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: r, namespace: x}}"
    found = objects(tmp_path, f"---\n---\n{{apiVersion: v1, kind: List, items: [{MAP}, {role}]}}")
    assert [one["metadata"] for one in found] == [{"name": "a", "namespace": "ours"}, {"name": "r"}]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("password: 'open\nkind: [", "is not YAML"),
        ("- a", "line 1 is not a mapping"),
        ("a: &a [*a]", "contains itself"),
        ("", "has no objects"),
        ("replicas: 2", "needs apiVersion, kind"),
        ("{apiVersion: batch/v1, kind: Job, metadata: {generateName: a}}", "metadata.name"),
        ("{apiVersion: v1, kind: Service, metadata: {name: a, spec: {}}}", "it has no `spec`"),
        ("{apiVersion: v1, kind: Pod, metadata: {name: a, annotations: [a]}}", "`metadata.annotations` is not a"),
        ("{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, spec: {selector: a=b}}", "`spec.selector`"),
    ],
)
def test_a_broken_manifest_is_named(tmp_path, text, said):
    with pytest.raises(ConfigError) as raised:
        objects(tmp_path, text)
    assert raised.value.brief.startswith("team.yaml") and said in raised.value.brief
    assert "open" not in raised.value.brief


@pytest.mark.parametrize(
    ("addons", "said"),
    [
        ("{name: a}", "either `chart` or `manifests`"),
        ("{name: a, chart: 'oci://quay.io/x'}", "needs `repository`, `name` and `version`"),
        ("{name: a, chart: {repository: 'https://x.org', name: x, version: ^1.2}}", "one exact version"),
        ("{name: a, manifests: m.yaml}, {name: a, manifests: m.yaml}", "two add-ons have the name"),
        ("{name: a, manifests: m.yaml, needs: [b]}", "there is no add-on `b`"),
        ("{name: a, manifests: m.yaml, needs: [b]}, {name: b, manifests: m.yaml, needs: [a]}", "a circle"),
        ("{name: a, manifests: gone}", "gone: no such files"),
        ("{name: a, chart: .}", ". has no Chart.yaml"),
        ("{name: a, chart: ., values: gone.yaml}", "gone.yaml cannot be read"),
        ("{name: a, chart: ., secrets: {a.b: {generate: true}}}", "are not generated"),
    ],
)
def test_validate_refuses(tmp_path, addons, said):
    (tmp_path / "m.yaml").write_text(MAP)
    (tmp_path / "cluster.yaml").write_text(f"{SITE}addons: [{addons}]\n")
    with pytest.raises(ConfigProblems) as raised:
        validate_site(tmp_path / "cluster.yaml")
    (problem,) = raised.value.problems
    assert said in problem.message
