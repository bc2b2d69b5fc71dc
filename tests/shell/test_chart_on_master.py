"""A chart that needs the cluster is rendered for the plan, by the real Helm against a real API server."""

import pytest
from api_server import SERVER, needs_binaries, start_api_server
from sandbox import NONCE, Sandbox

from mlops_infra.app.user_addons.helm import Helm
from mlops_infra.app.user_addons.on_master import rendered_on_master
from mlops_infra.app.user_addons.prepare import prepare
from mlops_infra.builds.conda import helm_from_conda
from mlops_infra.core import Secret
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.engine.protocol.observe import ApiEndpoint, compile_observe
from mlops_infra.engine.protocol.parse import parse_answers
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.model.site import Site
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.user_addons.helm import PROGRAM
from mlops_infra.phases.user_addons.phase import with_user_addons
from mlops_infra.render.catalogue import HELM_FROM_CONDA
from reference_platform import reference_cluster

pytestmark = [*needs_binaries, pytest.mark.tools]
TEMPLATE = """\
{{ if not (.Capabilities.APIVersions.Has "v1/Secret") }}{{ fail "no discovery" }}{{ end }}
{{ $login := (lookup "v1" "Secret" "default" .Values.login).data | required (print "no Secret " .Values.login) }}
{{ if eq .Values.name "leak" }}{{ fail (printf "%s is not the word" ($login.word | b64dec)) }}{{ end }}
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Values.name }} }
data: {copy: {{ $login.word | b64dec }} }
"""


@pytest.fixture(scope="module")
def program():
    return helm_from_conda(MirrorLayout(default_directory()).products)


@pytest.fixture(scope="module")
def master(program):
    made = Sandbox("dash")
    try:
        made.run(f"{start_api_server(made)} create secret generic login --from-literal=word=hush")
        made.run("sed -i 's/api.example.test/127.0.0.9/' /etc/kubernetes/admin.conf")
        made.run(f"install -D {program} /srv/{HELM_FROM_CONDA.mirror_path}")
        yield made
    finally:
        made.close()


@pytest.fixture
def planned(master, program, tmp_path, monkeypatch):
    """Returns the chart's changes, and how many scripts have run for them."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(Helm, "_program", lambda _: program)
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("{apiVersion: v2, name: own, version: 1.0.0}")
    (tmp_path / "chart/templates/own.yaml").write_text(TEMPLATE)
    (tmp_path / "later.yaml").write_text("{apiVersion: v1, kind: Secret, metadata: {name: later}}")

    def plan(cluster, addons):
        phases = with_user_addons(cluster, PhaseContext(Secret("key"), bytes, bytes, addons=addons), ())
        probes = frozenset(probe for phase in phases for probe in phase.steps[0].resources[0].probes())
        reply = master.exchange("sh -s", compile_observe(probes, NONCE, ApiEndpoint(SERVER)))
        return phases, plan_steps(phases, Observation({}, parse_answers(reply.stdout, probes, NONCE), "m"))

    def changes(name="first", **more):
        (tmp_path / "values.yaml").write_text(f"{{login: login, name: {name}}}")
        own = {"name": "own", "namespace": "new", "chart": "chart", "values": "values.yaml", **more}
        site = {"name": "a", "ssh": {"user": "u"}, "hosts": {"masters": [{"name": "m", "address": "10.0.0.1"}]}}
        cluster = reference_cluster(site | {"addons": [{"name": "later", "manifests": "later.yaml"}, own]})
        cluster = cluster.model_copy(update={"mirrors": cluster.mirrors.model_copy(update={"files": "file:///srv"})})
        later, chart = prepare(cluster, Site(tmp_path / "cluster.yaml"), Helm(None))
        rendered = list(rendered_on_master(*plan(cluster, (later, chart)), master.run))
        steps = plan(cluster, (later, *(rendered or [chart])))[1].steps
        return [one for step in steps for one in step.changes if step.id.phase == "addons/own"], len(rendered)

    return changes


def test_a_mistake_is_refused_unless_another_add_on_may_yet_cure_it(planned):
    (change,), _ = planned(secrets={"login": "it's-wrong"})
    assert "fails in a dry run" in change.reason and change.reason.endswith("no Secret ********")
    (change,), _ = planned(secrets={"login": "later"}, needs=["later"])
    assert "Helm renders it on a master" in change.diff and "fails too" in change.diff


def test_an_error_shows_no_secret_of_the_cluster(planned):
    (change,), _ = planned("leak")
    assert change.reason.endswith("own/templates/own.yaml:3 ******** is not the word")


def test_the_plan_has_its_objects_and_deletions_and_writes_nothing(planned, master):
    before = master.run("ls /var/tmp")
    (change,), _ = planned()
    assert "+ ConfigMap new/first" in change.diff and "hush" not in change.diff
    assert master.run(f"test ! -e {PROGRAM} && ls /var/tmp") == before
    assert "/new" not in master.run("kubectl --kubeconfig /etc/kubernetes/admin.conf get namespaces -o name")
    master.send(master.batch(change))
    assert planned() == ([], 0)
    (change,), _ = planned("second")
    assert change.deletes == ("ConfigMap new/first",) and "hush" not in change.diff
    assert "ConfigMap new/first" in change.reason, "a saved plan would not notice another deletion"
