"""Monitoring with two replicas, a login, and Grafana's volume. bench/survival.py cuts the power of every host.

Grafana is a stand-in. Each test uses the platform as the last one left it.
"""

import json

import pytest
from failure_site import configure, fetch
from platform_lab import wait_for

from mlops_infra.model.edit import set_value

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1500), pytest.mark.covers("addons/monitoring")]

NODE = "http://10.110.190.22"
HISTORY = f"{NODE}:30900/api/v1/query?query=min_over_time(process_start_time_seconds{{job='prometheus'}}[1h])"


@pytest.fixture(scope="module")
def site(shipped):
    before = shipped.config.read_text()
    yield shipped
    shipped.config.write_text(before)
    shipped.json("up", "--yes", "--no-smoke", "--allow-data-loss")


def up(lab, *words, **monitoring):
    configure(lab.config, monitoring=monitoring)
    lab.json("up", "--yes", "--no-smoke", *words, timeout=900)


def login(lab, *, grafana=False):
    found = lab.json("monitoring", "password")
    return "-u", "{user}:{password}".format(**(found if grafana else found["login"]))


def advice(lab):
    return {one["check"] for one in json.loads(lab.run("--lab", "--json", "doctor").stdout)["advice"]}


def boards(lab, words):
    status, body = fetch(lab, f"{NODE}:30300/api/search", *words)
    return {one["uid"] for one in json.loads(body)} if status == 200 else set()


def test_a_platform_gets_the_second_prometheus_and_keeps_its_history(site):
    up(site, "--allow-data-loss", replicas=1)
    assert "monitoring.replicas" in advice(site)
    wait_for(lambda: '"value"' in fetch(site, HISTORY)[1], 90, 2)
    (first,) = json.loads(fetch(site, HISTORY)[1])["data"]["result"]
    up(site, replicas=2, login={"enabled": True}, grafana={"volume": "1Gi"})
    assert site.json("plan")["empty"]
    assert not {"dns.spread", "monitoring.replicas"} & advice(site)
    words = login(site)
    for _ in range(6):
        assert json.loads(fetch(site, HISTORY, *words)[1])["data"]["result"][0]["value"][1] == first["value"][1]


def test_nothing_answers_without_the_login_and_all_commands_have_it(site):
    status = json.loads(site.run("--lab", "--json", "monitoring", "status").stdout)
    for url in (f"{NODE}:30900/metrics", f"{status['addresses']['Alertmanager']}/api/v2/silences"):
        assert (fetch(site, url)[0], fetch(site, url, "-u", "admin:wrong")[0]) == (401, 401)
        assert fetch(site, url, *login(site))[0] == 200
    wait_for(lambda: site.run("--lab", "monitoring", "status").returncode == 0, 120, 3)
    through_grafana = f"{NODE}:30300/api/datasources/proxy/uid/prometheus/api/v1/query?query=up"
    assert fetch(site, through_grafana, *login(site, grafana=True))[0] == 200
    skipped = json.loads(site.run("--lab", "--json", "doctor", "--only", "monitoring").stdout)["skipped"]
    assert not [one for one in skipped if one["check"].startswith("monitoring.")]
    assert site.json("smoke", "--full")["ok"]


def test_a_dashboard_of_the_web_page_outlives_the_pod_and_a_new_password(site):
    old, made = login(site, grafana=True), json.dumps({"dashboard": {"uid": "mine", "title": "Mine"}})
    sent = ("-H", "Content-Type: application/json", "-d", made)
    assert fetch(site, f"{NODE}:30300/api/dashboards/db", *old, *sent)[0] == 200
    site.json("secrets", "rotate", "grafana-admin", "--yes", timeout=600)
    new = login(site, grafana=True)
    wait_for(lambda: "mine" in boards(site, new), 30)
    assert not boards(site, old)


def test_a_dashboard_of_the_web_page_moves_into_the_volume_that_grafana_gets(site):
    set_value(site.config, ("monitoring", "grafana", "volume"), value=None)
    up(site, "--allow-data-loss", replicas=2)
    words = login(site, grafana=True)
    sent = ("-H", "Content-Type: application/json", "-d", json.dumps({"dashboard": {"uid": "old", "title": "Old"}}))
    wait_for(lambda: fetch(site, f"{NODE}:30300/api/dashboards/db", *words, *sent)[0] == 200, 30)
    up(site, replicas=2, grafana={"volume": "1Gi"})
    wait_for(lambda: "old" in boards(site, words), 30)
    assert site.json("plan")["empty"] and not site.kubectl("-n monitoring get jobs -o name")
