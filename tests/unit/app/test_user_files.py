"""The files that cluster.yaml names: rules, dashboards, receivers, secrets and keys."""

import base64
import json
import subprocess

import pytest

from mlops_infra.addons.monitoring.addon import ADDON as MONITORING
from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.inputs.site_files import site_files
from mlops_infra.app.site.context import open_site
from mlops_infra.app.user_files.validate import validate_site
from mlops_infra.cli.main import run
from mlops_infra.core import CommandFact, Facts
from mlops_infra.model.checks.programs import OUR_JOBS
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.render import parse_documents
from reference_platform import pinned_text

BASE = """\
name: x
ssh: {user: u}
hosts:
  lb: [{name: lb, address: 10.0.0.1}]
  masters: [{name: m, address: 10.0.0.2}]
"""
OBJECT = "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {name: a}\nspec:\n  %s"


def rules(name, more="labels: {severity: critical}", expr="vector(1)"):
    return f"groups: [{{name: {name}, rules: [{{alert: {name}, expr: '{expr}', {more}}}]}}]\n"


def board(uid, **more):
    return {"uid": uid, "title": uid.upper(), "schemaVersion": 39, "panels": [], **more}


class Site:
    def __init__(self, directory):
        self.directory, self.config = directory, directory / "cluster.yaml"

    def write(self, settings, files=(), more=""):
        self.config.write_text(pinned_text(f"{BASE}monitoring: {settings}\n{more}"))
        for name, content in dict(files).items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_bytes((content if isinstance(content, str) else json.dumps(content)).encode())
        return self

    def objects(self):
        context = validate_site(self.config)
        made = monitoring_objects(context.cluster, phase_context(context))
        return {(one["kind"], one["metadata"]["name"]): one for one in made}

    def own(self, name):
        maps = (one for (kind, key), one in self.objects().items() if kind == "ConfigMap" and key.startswith(name))
        return {key: text for one in maps for key, text in one["data"].items() if key.startswith("own-")}

    def board(self, given, more=""):
        (text,) = self.write("{dashboards: [d.json]}", {"d.json": given}, more).own("grafana-dashboards").values()
        return json.loads(text)

    def errors(self):
        with pytest.raises(ConfigProblems) as refused:
            validate_site(self.config)
        return refused.value.details

    def warnings(self):
        return "\n".join(map(str, validate_site(self.config).warnings))

    def alertmanager(self):
        file = self.directory / "alertmanager.yml"
        file.write_bytes(base64.b64decode(self.objects()["Secret", "alertmanager"]["data"]["alertmanager.yml"]))
        return file


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Site(tmp_path)


RULES = {
    "shop.yml": rules("Yml"),
    "plain.yaml": "# as it is\n" + rules("Plain"),
    "a/alerts.yaml": rules("A"),
    "b/deep/alerts.yaml": "\ufeff" + rules("B").replace("\n", "\r\n"),
    "b/README.md": "no rules",
    "b/.hidden.yaml": "no rules",
    "team [1]/Störung März": rules("Odd"),
    "operator.yaml": OBJECT % rules("One")
    + "---\n"
    + OBJECT % rules("Two", "labels: {code: 007}")
    + "---\nkind: Service\n",
}
NAMED = "{rules: [shop.yml, plain.yaml, 'a/*.yaml', b, 'team [1]/Störung März', operator.yaml, a/alerts.yaml]}"


def test_every_rule_file_reaches_prometheus(site):
    files = site.write(NAMED, RULES).own("prometheus-rules")
    groups = [group for text in files.values() for group in parse_documents(text)[0]["groups"]]
    assert [group["name"] for group in groups] == ["Yml", "Plain", "A", "B", "Odd", "One", "Two"]
    assert all(name.endswith(".yaml") and name.isascii() and " " not in name for name in files)
    assert groups[-1]["rules"][0]["labels"] == {"code": "007"}
    assert files["own-plain.yaml"] == RULES["plain.yaml"], "as running platforms have it"
    assert "a Service has no rules" in site.warnings()


@pytest.mark.tools
def test_promtool_reads_them(site):
    for name, text in site.write(NAMED, RULES).own("prometheus-rules").items():
        (site.directory / "checked").write_text(text)
        assert subprocess.run(["promtool", "check", "rules", "checked"], check=False).returncode == 0, name


def test_bundles_have_the_files_of_folders_and_patterns(site):
    names = site_files(open_site(site.write(NAMED, RULES).config)).keys()
    assert names - {"cluster.yaml"} == {f"files/{name}" for name in RULES if not name.startswith(("b/R", "b/."))}


def test_up_waits_until_prometheus_lists_each_group(site):
    context = open_site(site.write("{rules: [r.yml]}", {"r.yml": rules('"a<b"')}).config)
    wait = MONITORING.phase(context.cluster, phase_context(context)).steps[0].resources[-1]
    (probe,) = wait.probes()
    listed = '"name":"a\\u003cb","file":"/etc/prometheus/rules/own-r.yml.yaml"\n'
    assert wait.diff(Facts({probe: CommandFact(0, listed)})) is None
    assert (
        wait.diff(Facts({probe: CommandFact(0, listed.replace("own-r", "own-s"))})).reason
        == "not listed: a<b (r.yml.yaml)"
    )


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (rules("A", expr="rate(x)"), "r.yaml:1:45: this is not a valid query: expected type matrix"),
        (rules("A", "for: 5 minutes"), "`5 minutes` is not a time"),
        (rules("A", "lables: {}"), "did you mean `labels`?"),
        (rules("A", "record: b"), "either `alert` or `record`"),
        (rules("A", "annotations: {summary: {{a}}}"), "a key must be plain text"),
        ("groups: [{name: a}, {name: a}]", "two groups have the name `a`"),
        ("- alert: A\n  expr: up\n", "a rule file must be a mapping with `groups`"),
        (rules("A", "annotations: {a: '{{ $value | humanise }}'}"), "did you mean `humanize`?"),
        (rules("A", "annotations: {a: '{{ $value }'}"), "without `}}`"),
        ("groups: [{name: a, limit: many}]", "must be a whole number"),
        ("groups: [", "is not YAML"),
        ("[" * 5000, "limit of 100 levels"),
    ],
    ids=lambda text: text[:30],
)
def test_a_broken_rule_is_reported_offline(site, text, said):
    assert said in site.write("{rules: [r.yaml]}", {"r.yaml": text}).errors()


def test_prometheus_3_may_know_more_functions_but_no_open_bracket(site):
    newer = "versions: {prometheus: 3.13.5}"
    assert "unknown function" in site.write("{rules: [r]}", {"r": rules("A", expr="new(a)")}, newer).warnings()
    assert "not a valid query" in site.write("{rules: [r]}", {"r": rules("A", expr="sum(a")}, newer).errors()


def test_queries_that_only_the_parser_does_not_know_pass(site):
    queries = ("holt_winters(x[5m], 0.1, 0.1)", 'x{a=~"\\\\Qa\\\\E"}')
    files = {f"r/{n}.yaml": rules("A", expr=query) for n, query in enumerate(queries)}
    assert len(site.write("{rules: [r]}", files).own("prometheus-rules")) == 2


def test_all_missing_and_broken_files_are_reported_together(site):
    settings = "{rules: [no.yaml, 'no/*'], dashboards: [no.json, bad.json], grafana: {password: {file: no.txt}}}"
    more = "mirrors: {apt: [{url: 'http://a', key_file: bad.json}]}\nlb: {stats: {password: {file: two}}, api_port: 80}"
    said = site.write(settings, {"bad.json": "{\n,", "two": "hunter2\nb"}, more).errors()
    for part in ("no.yaml does not", "no file matches no/*", "no.json", "bad.json:2:1: is not JSON", "no.txt cannot"):
        assert part in said
    assert "bad.json is not accepted" in said and "two contains a line break" in said and "port 80" in said
    assert "hunter2" not in said


def test_secrets_can_be_left_out_and_those_of_one_workstation_are_warnings(site, capsys):
    site.write("{grafana: {password: {file: secrets/a}}}")
    assert (run(["validate"]), run(["validate", "--no-secrets"])) == (5, 0)
    site.write("{grafana: {password: {env: NOT_SET}}}")
    site.config.write_text(site.config.read_text().replace("user: u", "user: u, identity: ~nobodyhere/id"))
    assert "NOT_SET is not set" in site.warnings() and "~nobodyhere/id cannot be read" in site.warnings()
    site.write("{}", {"id": "ssh-ed25519 AAAAC3"}).config.write_text(BASE.replace("user: u", "user: u, identity: id"))
    assert "id is a public key" in site.errors()


@pytest.mark.parametrize(("content", "password"), [("\ufeffword\r\n", "word"), ("word \n", "word ")])
def test_a_byte_order_mark_is_no_part_of_a_password_and_a_space_is(site, content, password):
    site.write("{grafana: {password: {file: p}}}", {"p": content})
    assert phase_context(open_site(site.config)).monitoring.grafana_password.reveal() == password
    assert ("has a space" in site.warnings()) == password.endswith(" ")


def panel(source):
    return {"id": 1, "type": "stat", "datasource": source, "targets": [{"expr": "up{job='${VAR_JOB}'}"}]}


OURS = {"type": "prometheus", "uid": "prometheus"}
INPUTS = [
    {"name": "DS_METRICS", "type": "datasource", "pluginId": "prometheus"},
    {"name": "VAR_JOB", "type": "constant", "value": "shop"},
]


def test_a_dashboard_for_sharing_is_bound_to_our_data_source(site):
    shared = {"id": 2, "gridPos": {"x": 1}, "libraryPanel": {"uid": "l", "name": "L"}}
    panels = [panel({**OURS, "uid": "${DS_METRICS}"}), panel("$DS_METRICS"), shared]
    library = {"l": {"uid": "l", "model": panel({**OURS, "uid": "${DS_METRICS}"})}}
    made = site.board(board("a", __inputs=INPUTS, __elements=library, panels=panels))
    assert [one["datasource"] for one in made["panels"]] == [OURS, "prometheus", OURS]
    assert made["panels"][2]["id"] == 2 and "${" not in json.dumps(made) and "__inputs" not in made


def test_so_is_a_plain_export_and_a_variable_stays(site):
    variable, built_in = {**OURS, "uid": "${source}"}, {"type": "datasource", "uid": "grafana"}
    panels = [panel({**OURS, "uid": "PBFA97CFB590B2093"}), panel(variable), panel(built_in)]
    made = site.board(board("a", panels=panels, templating={"list": [{"name": "source", "type": "datasource"}]}))
    assert [one["datasource"] for one in made["panels"]] == [OURS, variable, built_in]


def test_wrappers_are_removed(site):
    assert site.board({"meta": {}, "dashboard": board("a")}) == board("a")
    spec = {key: value for key, value in board("a").items() if key != "uid"}
    assert site.board({"kind": "Dashboard", "metadata": {"name": "a"}, "spec": spec}) == board("a")


def test_any_name_and_more_than_one_config_map_holds(site):
    large = {f"big/{n}.json": json.dumps(board(f"b{n}", panels=[{"id": 1}] * 18_000), indent=2) for n in range(3)}
    huge = json.dumps(board("huge", panels=[{"id": 1}] * 50_000), indent=4)
    text = json.dumps(board("a"), indent=1)
    files = {"Shop Overview-17.json": "\ufeff" + text, "x/0.json": board("x"), "huge.json": huge, **large}
    own = site.write("{dashboards: ['*.json', big/, x]}", files).own("grafana-dashboards")
    assert len(own) == 6 and own["own-Shop_Overview-17.json"] == text
    objects = site.objects()
    volume = next(
        v for v in objects["Deployment", "grafana"]["spec"]["template"]["spec"]["volumes"] if "projected" in v
    )
    maps = [objects["ConfigMap", source["configMap"]["name"]]["data"] for source in volume["projected"]["sources"]]
    assert own.keys() <= {key for data in maps for key in data}
    assert max(sum(map(len, data.values())) for data in maps) <= 2**20


V2 = {"title": "New", "elements": {}, "layout": {}}


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"kind": "Dashboard", "metadata": {"name": "a"}, "spec": V2}, "schema v2, and Grafana 11.2.0"),
        (board("a", __inputs=[{"name": "DS", "type": "datasource", "pluginId": "loki"}]), "lacks: loki"),
        (board("a", title="Nodes"), "a built-in dashboard has the same title"),
        (board("a" * 41), "at most 40"),
        ({"panels": []}, "it has no title"),
        ([], "is not a dashboard"),
        ("[" * 5000 + "]" * 5000, "limit of 100 levels"),
        (board("a", description="x" * 2**20), "larger than 1 MiB"),
    ],
    ids=range(8),
)
def test_what_grafana_cannot_show_is_refused_with_the_reason(site, given, said):
    assert said in site.write("{dashboards: [d.json]}", {"d.json": given}).errors()


def test_grafana_13_gets_schema_v2_as_a_resource(site):
    made = site.board(V2, "versions: {grafana: 13.0.2}")
    assert (made["kind"], made["spec"]) == ("Dashboard", V2) and made["metadata"]["name"]


def test_single_panels_that_stay_empty_are_warnings(site):
    site.board(board("a", panels=[panel(None), panel({"type": "loki", "uid": "x"}), {"type": "grafana-clock-panel"}]))
    assert "no data source loki" in site.warnings() and "plugin grafana-clock-panel" in site.warnings()


HOOK = "webhook: {url: 'http://hook.example.test'}"
TEAM = f"[{{name: team, {HOOK}}}, {{name: pager, severities: [critical, page], {HOOK}}}]"


@pytest.mark.tools
@pytest.mark.parametrize(
    ("severity", "names"),
    [
        ("critical", "team,pager"),
        ("page", "pager"),
        ("major", "team"),
        ("", "team"),
        ("info", "nobody"),
        ("none", "nobody"),
    ],
)
def test_an_alert_with_any_severity_reaches_a_receiver(site, severity, names):
    file = site.write(f"{{receivers: {TEAM}}}").alertmanager()
    words = ["amtool", "config", "routes", "test", f"--config.file={file}", "alertname=A"]
    done = subprocess.run(words + [f"severity={severity}"] * bool(severity), capture_output=True, text=True, check=True)
    assert done.stdout.strip() == names
    receivers = open_site(site.config).cluster.monitoring.receivers
    assert (",".join(one.name for one in receivers if one.gets(severity, receivers)) or "nobody") == names


def test_an_alert_that_the_receivers_filter_out_is_named(site):
    files = {"r/1.yaml": rules("Info", "labels: {severity: info}"), "r/2.yaml": rules("Plain", "for: 1m")}
    said = site.write(f"{{rules: [r], receivers: {TEAM}}}", files).warnings()
    assert "no receiver gets the alert Info" in said and "Plain" not in said


CHANNELS = """{receivers: [{name: all, discord: {url: {file: url}}, opsgenie: {api_key: {file: key}},
  telegram: {bot_token: {file: key}, chat_id: -100123}, config: own.yaml},
  {name: teams, msteams: {url: {file: url}}}]}"""
OWN = "- name: old\n  pushover_configs:\n    - {user_key: a, token: hunter2, title: '🔥 {{ .Status }}'}\n"
FILES = {"url": "https://chat.example.test/a", "key": "1:word", "own.yaml": OWN}


def test_chats_pagers_and_any_other_receiver(site):
    _, made, teams, twin, _ = parse_documents(site.write(CHANNELS, FILES).alertmanager().read_text())[0]["receivers"]
    assert made["telegram_configs"][0]["chat_id"] == -100123 and made["opsgenie_configs"][0]["api_key"] == "1:word"
    assert made["pushover_configs"] == [{"user_key": "a", "token": "hunter2", "title": "🔥 {{ .Status }}"}]
    assert teams["msteamsv2_configs"] == made["discord_configs"] == [{"webhook_url": FILES["url"]}]
    assert twin == {**made, "name": "test of all"}


@pytest.mark.tools
def test_amtool_reads_them(site):
    """Without Teams, which Debian 12's amtool does not know yet: tests/lab has it."""
    file = site.write(CHANNELS.replace("msteams", "webhook"), FILES).alertmanager()
    done = subprocess.run(["amtool", "check-config", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("text", ["token: hunter2", "a_configs: [hunter2", "discord_configs: [{a: hunter2}]"])
def test_a_wrong_receiver_file_is_not_shown(site, text):
    said = site.write(CHANNELS, {**FILES, "own.yaml": text}).errors()
    assert "own.yaml" in said and "hunter2" not in said


SCRAPE = """{scrape: [{name: nas, targets: ['10.0.0.9:9100'], labels: {rack: 1}, interval: 5s},
  {name: ups, targets: [ups], scheme: https, path: /snmp, params: {module: ups}, user: a, password: {file: key}}]}"""


def test_targets_outside_the_cluster_keep_their_login_in_a_secret(site):
    objects = site.write(SCRAPE, FILES, "logging: {store: victorialogs}").objects()
    text = objects["ConfigMap", "prometheus"]["data"]["prometheus.yml"]
    *ours, nas, ups = parse_documents(text)[0]["scrape_configs"]
    assert {job["job_name"] for job in ours} == set(OUR_JOBS)
    assert nas["static_configs"] == [{"targets": ["10.0.0.9:9100"], "labels": {"rack": "1"}}] and "1:word" not in text
    name = ups["basic_auth"]["password_file"].rpartition("/")[2]
    assert base64.b64decode(objects["Secret", "prometheus-scrape"]["data"][name]) == b"1:word"


@pytest.mark.tools
def test_promtool_reads_the_jobs(site):
    """Alone: Debian builds promtool without the discovery of Kubernetes."""
    whole = site.write(SCRAPE, FILES).objects()["ConfigMap", "prometheus"]["data"]["prometheus.yml"]
    text = "scrape_configs:\n" + whole.partition("# --- monitoring.scrape")[2].partition("\n")[2]
    assert "job_name: ups" in text
    subprocess.run(["promtool", "check", "config", "--syntax-only", "/dev/stdin"], input=text.encode(), check=True)
