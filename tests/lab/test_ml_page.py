"""The page of `mlops ui` in Chromium: for an operator, a viewer and a revoked grant."""

import json
import shlex
import time
from dataclasses import replace
from functools import partial

import page_checks as checks
import pytest
from ml_platforms import NODE, delete_runs
from workbench_site import ONE_REPLICA, Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.covers("client/page", "client/cli/page_commands.py"),
    pytest.mark.independent,
]

REPORT = "<script>alert(1)</script>"
# The stand-in GPU has a load of 80% while its device is open.
TRAIN = f"""
    import glob, os, pathlib, time

    devices = [open(name) for name in glob.glob("/dev/nvidia[0-9]")]
    pathlib.Path("outputs/report.html").write_text({REPORT!r})
    print("training", flush=True)
    while not os.path.exists("/tmp/go"):
        time.sleep(0.2)
    print({checks.NEW_LINE!r}, flush=True)
    time.sleep(900)
"""


@pytest.fixture(scope="module")
def lab(team_node):
    return team_node


@pytest.fixture(scope="module")
def logged_in(lab):
    return Member.logged_in(lab, "paula", "operator", "--team", "vision")


@pytest.fixture(scope="module")
def browser(logged_in, tmp_path_factory):
    with checks.browser_tab(tmp_path_factory.mktemp("browser"), logged_in.start) as tab:
        yield tab


@pytest.fixture
def tab(browser, logged_in):
    with checks.served_page(logged_in) as url:
        browser.open(url)
        yield browser
        browser.leave()
    assert browser.problems() == []


@pytest.fixture(scope="class")
def runs(lab, logged_in, tmp_path_factory):
    """A run on one of the two GPUs, and one that waits for both."""
    member = replace(logged_in, folder=tmp_path_factory.mktemp("project"))
    member.write("train.py", TRAIN)
    small = ("run", "--detach", "--cpus=0.1", "--memory=256M")
    try:
        running = member.json(*small, "--gpus=1", "--name=first", "python", "train.py")
        member.until_logged(running["id"], "training")
        yield running, member.json(*small, "--gpus=2", "sleep", "900")
    finally:
        delete_runs(lab)


def ps_of(member):
    return partial(member.json, "ps")


def log_metric(member, run, key, values):
    now = int(time.time() * 1000)
    metrics = [{"key": key, "value": value, "step": step, "timestamp": now} for step, value in enumerate(values)]
    body = shlex.quote(json.dumps({"run_id": run["run"], "metrics": metrics}))
    login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
    url = "$MLFLOW_TRACKING_URI/api/2.0/mlflow/runs/log-batch"
    member.shell(f'curl -fsS {login} -H "Content-Type: application/json" -d {body} "{url}"')


class TestWhileOneRunWorksAndOneWaits:
    def test_an_operator_sees_what_ps_lists(self, logged_in, runs, tab):
        running, _ = runs
        checks.check_active_runs(tab, ps_of(logged_in))
        checks.check_queue(tab, ps_of(logged_in))
        tab.wait_for(f".node[data-key={NODE}] .card:has(a[href$='{running['id']}']):has-text('paula')", "80%")
        assert len(tab.texts(".card")) == 2 and len(tab.texts(".card.free")) == 1

    def test_a_run_has_a_live_log_and_plots(self, lab, logged_in, runs, tab):
        running, _ = runs
        pod = lab.kubectl(f"-n vision get pods -l mlops/id={running['id']} -o name").strip()
        checks.check_live_log(
            tab, running["id"], lambda: lab.kubectl(f"-n vision exec {pod} -c program -- touch /tmp/go")
        )
        # That is more than a plot gets.
        log_metric(logged_in, running, "loss", range(900, 0, -1))
        checks.check_plot(tab, running, "loss", "step 899: 1")
        assert tab.attribute("figure[aria-label=loss] path.line", "d").count("L") < 850
        tab.wait_for("figure[aria-label^='system/']")

    def test_a_viewer_reads_until_the_grant_is_revoked(self, lab, runs, browser):
        running, waiting = runs
        viewer = Member.logged_in(lab, "pavel", "viewer", "--team", "vision")
        with checks.served_page(viewer) as url:
            browser.open(url)
            checks.check_queue(browser, ps_of(viewer))
            checks.check_active_runs(browser, ps_of(viewer))
            assert browser.texts(".person span") == ["viewer in vision"] and not browser.texts("button.stop")
            browser.visit(f"runs/{running['id']}")
            browser.wait_for("pre.log", "training")
            lab.json("access", "revoke", "pavel", "--yes")
            checks.check_no_data(browser, running["id"], waiting["id"])
            assert "does not allow" in viewer("ps", rc=1).stderr
            browser.leave()


def test_a_run_is_stopped_after_asking_and_leaves_its_files(ada, tab):
    ada.write("train.py", TRAIN)
    id_ = ada.json("run", "--detach", "--cpus=0.1", "python", "train.py")["id"]
    ada.until_logged(id_, "training")
    checks.check_stop(tab, ps_of(ada), id_)
    checks.check_download(tab, id_, "report.html", REPORT)
    tab.visit(f"runs/{id_}")
    tab.wait_for("pre.log", "training")
    tab.visit(f"runs?q={id_[:7].upper()}")
    assert [row["key"] for row in tab.rows("Ended")] == [id_]


def test_a_sweep_a_schedule_an_endpoint_and_usage(ada, tab):
    sweep = ada.json("run", "--each=n=10,2,1", "--cpus=0.1", "--memory=256M", "python", "-c", "exit({n} % 2)", rc=1)
    ada("run", "--every=@monthly", "--name=monthly", "--cpus=0.1", "true")
    try:
        ada("serve", *ONE_REPLICA, "--port=8000", "--", "python", "-m", "http.server")
        assert checks.sorted_column(tab, sweep["id"], "n") == [["1", "2", "10"], ["10", "2", "1"]]
        assert [row["State"] for row in tab.rows("Runs")] == ["finished", "finished", "failed (exit code 1)"]
        checks.check_ended_runs(tab, ps_of(ada))
        listed = ada.json("ps")
        tab.visit("schedules")
        assert tab.texts("tbody strong") == [schedule["name"] for schedule in listed["schedules"]]
        tab.visit("endpoints")
        (endpoint,) = listed["endpoints"]
        assert tab.texts(".url") == [endpoint["url"]]
        replicas = [row for row in tab.rows("shop") if "Replica" in row]
        assert [(row["State"], row["Version"]) for row in replicas] == [("ready", endpoint["version"])]
        tab.visit("usage")
        tab.wait_for("section[aria-label=Storage] .figures", "Results")
        assert not tab.texts("[role=alert]")
    finally:
        ada("stop", "monthly", "--yes", rc=None)
        ada("stop", "shop", "--yes", rc=None)
