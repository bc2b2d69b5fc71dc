"""The user's rules, dashboards, receivers and targets arrive, and a corrected file repairs what a wrong one broke.

Teams, Discord, Telegram and Opsgenie are one stand-in that stores what the real Alertmanager sends. Grafana is a
stand-in too. The tests of this module depend on each other: each uses the platform as the previous one left it.
"""

import json

import pytest
from instances import free_instance
from platform_lab import PlatformLab, wait_for
from webhook import ADDRESS, PORT, Webhook

from reference_platform import pinned_text

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.covers("addons/monitoring", "app/user_files"),
]

HOOK, MASTER = f"http://{ADDRESS}:{PORT}", "10.110.190.22"
CONFIG = f"""\
name: files
ssh: {{user: ubuntu}}
hosts:
  masters: [{{name: master-1, address: {MASTER}}}]
network: {{node_cidr: 10.110.190.0/24}}
metallb: {{pool: [.100-.110]}}
ingress: {{controller: none}}
metrics: {{enabled: false}}
security: {{allow_from: [10.110.190.1/32]}}
monitoring:
  alert_delay: 0.05
  prometheus: {{scrape_interval: 5s, volume: 1.5Gi, retention: 1d12h}}
  rules: [rules/]
  dashboards: ["boards/*.json"]
  scrape:
    - {{name: outside, targets: ["{MASTER}:9100"], user: reader, password: {{file: key}}, labels: {{rack: 1}}}}
  receivers:
    - {{name: team, webhook: {{url: "{HOOK}/alerts"}}}}
    - name: chats
      severities: [page]
      msteams: {{url: "{HOOK}/teams"}}
      discord: {{url: "{HOOK}/discord"}}
      telegram: {{bot_token: {{file: key}}, chat_id: -1001, api_url: "{HOOK}/telegram"}}
      opsgenie: {{api_key: {{file: key}}, api_url: "{HOOK}/opsgenie"}}
      config: victorops.yaml
"""
VICTOROPS = f"victorops_configs: [{{api_key: word, routing_key: ops, api_url: '{HOOK}/victorops/'}}]\n"
OBJECT = "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {name: a}\nspec:\n  "
SEVERITIES = {"Yml": "critical", "Cart": "major", "Search": "", "Operator": "warning", "Paged": "page"}


def rule(name, more=""):
    labels = f"{{severity: {SEVERITIES[name]}}}" if SEVERITIES.get(name) else "{}"
    return f"groups: [{{name: {name}, rules: [{{alert: {name}, expr: vector(1), labels: {labels}, {more}}}]}}]\n"


WRONG = rule("Wrong", "annotations: {summary: '{{ $nonsense }}'}")
"""Only Prometheus itself checks the variables of templates."""
FILES = {
    "key": "word\n",
    "victorops.yaml": VICTOROPS,
    "rules/shop.yml": rule("Yml"),
    "rules/cart/alerts.yaml": rule("Cart"),
    "rules/search/alerts.yaml": rule("Search"),
    "rules/object.yaml": f"{OBJECT}{rule('Operator')}---\n{OBJECT}{rule('Paged')}",
    "boards/Shop Overview-17.json": "\ufeff" + json.dumps({"meta": {}, "dashboard": {"uid": "shop", "title": "Shop"}}),
}


def write(lab, files):
    for name, text in files.items():
        (lab.config.parent / name).parent.mkdir(parents=True, exist_ok=True)
        (lab.config.parent / name).write_text(text)


@pytest.fixture(scope="module")
def lab(tmp_path_factory, can_have_a_lab):
    made = PlatformLab(tmp_path_factory.mktemp("files") / "cluster.yaml", free_instance("f"))
    write(made, {"cluster.yaml": pinned_text(CONFIG), **FILES})
    try:
        made("lab", "up", "--install", "--yes", timeout=3000)
        yield made
    finally:
        made.run("lab", "down", "--yes")


@pytest.fixture(scope="module")
def hook(lab):
    served = Webhook.start(lab.config.with_name("sent"), lab.environment)
    yield served
    served.stop()


def up(lab, rc=0):
    done = lab.run("--lab", "up", "--yes", "--no-smoke", timeout=1200)
    assert bool(done.returncode) == bool(rc), done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout + done.stderr


def get(lab, port, path, *words):
    return json.loads(
        lab.run("lab", "curl", "--", "-sfg", "-m", "10", *words, f"http://{MASTER}:{port}{path}").stdout or "[]"
    )


def test_a_rule_that_stops_the_first_prometheus_fails_up_and_its_correction_repairs(lab, hook):
    write(lab, {"rules/wrong.yaml": WRONG})
    assert "own-wrong.yaml" in up(lab, rc=1)
    (lab.config.parent / "rules/wrong.yaml").unlink()
    up(lab)
    groups = get(lab, 30900, "/api/v1/rules")["data"]["groups"]
    assert {group["name"] for group in groups if "/own-" in group["file"]} == set(SEVERITIES)
    assert lab.json("plan")["empty"]


def test_every_alert_arrives(hook):
    for name in ("Yml", "Cart", "Search", "Operator"):
        hook.wait(name, 120)
    paths = ("/teams", "/discord", "/telegram/botword/sendMessage", "/opsgenie/v2/alerts", "/victorops/word/ops")
    for path in paths:
        wait_for(lambda path=path: any(x.startswith(path) and "Paged" in x for x in hook.kept.read_text().splitlines()))
    assert not hook.has("Paged"), "another receiver lists its severity"


def test_the_test_alert_counts_every_channel(lab, hook):
    done = lab.json("monitoring", "alerts", "test")
    assert done["ok"] and len(done["ways"]) == 6


def test_a_target_outside_is_scraped(lab):
    (found,) = get(lab, 30900, "/api/v1/query?query=up{job='outside',rack='1'}")["data"]["result"]
    assert found["value"][1] == "1"


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [("rules/shop.yml", WRONG, "nonsense"), ("victorops.yaml", VICTOROPS.replace("routing_key", "key"), "field key")],
    ids=["promtool", "amtool"],
)
def test_the_running_programs_refuse_a_wrong_file_and_run_on(lab, name, text, said):
    pods = lab.kubectl("-n monitoring get pods -o name")
    write(lab, {name: text})
    assert said in up(lab, rc=1)
    write(lab, FILES)
    assert lab.kubectl("-n monitoring get pods -o name") == pods
    assert lab.json("plan")["empty"]


def test_dashboards_outgrow_one_config_map_and_shrink_again(lab):
    login = ("-u", f"admin:{lab.json('monitoring', 'password')['password']}")

    def own():
        return {one["uid"] for one in get(lab, 30300, "/api/search", *login) if "mlops-infra" not in one["uid"]}

    panels = [{"id": n, "type": "text"} for n in range(14_000)]
    large = {f"boards/{n}.json": json.dumps({"uid": n, "title": n, "panels": panels}, indent=2) for n in "abcd"}
    write(lab, large)
    up(lab)
    wait_for(lambda: own() == {"shop", *"abcd"})
    assert lab.json("plan")["empty"]
    for name in large:
        (lab.config.parent / name).unlink()
    up(lab)
    wait_for(lambda: own() == {"shop"})
    assert "grafana-dashboards-2" not in lab.kubectl("-n monitoring get configmaps -o name")
