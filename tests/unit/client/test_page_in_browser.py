"""The page of `mlops ui` in Chromium, on stand-ins. tests/lab/test_ml_page.py makes the same checks on a platform."""

import json
import subprocess
import sys
from threading import Event

import page_checks as checks
import pytest
from busy_platform import MARKUP, BusyPlatform
from stand_in_store import AWAY

from mlops_infra.client import main
from mlops_infra.client.page import parts
from mlops_infra.client.page.server import redirect_file
from mlops_infra.client.serving.weights_usage import Copy
from mlops_infra.errors import UnreachableError
from mlops_infra.pod.contract.order import Result

pytestmark = [pytest.mark.tools, pytest.mark.long]
VIEWS = ("gpus", "runs", "schedules", "endpoints", "usage")


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    def start(*words, **streams):
        return subprocess.Popen(words, text=True, **streams)

    with checks.browser_tab(tmp_path_factory.mktemp("browser"), start) as tab:
        yield tab


@pytest.fixture
def busy():
    return BusyPlatform().fill()


@pytest.fixture
def tab(browser, busy):
    with busy.served() as url:
        browser.open(url)
        yield browser
        browser.leave()
    assert browser.problems() == []


@pytest.fixture
def ps(busy, monkeypatch, capsys):
    busy.log_in(monkeypatch)

    def listed(*options):
        assert main.run(["ps", "--json", *options]) == 0
        return json.loads(capsys.readouterr().out)

    return listed


def test_it_agrees_with_ps(tab, ps):
    checks.check_active_runs(tab, ps)
    checks.check_ended_runs(tab, ps)
    checks.check_queue(tab, ps)
    assert len(tab.texts(".card")) == 18 and len(tab.texts(".card:has-text('Busy outside any pod')")) == 1
    tab.visit("schedules")
    assert tab.texts("tbody strong") == [schedule["name"] for schedule in ps()["schedules"]]
    tab.visit("endpoints")
    assert tab.texts(".url") == [endpoint["url"] for endpoint in ps()["endpoints"]]
    assert [row["State"] for row in tab.rows("ranking")] == ["ready", "not ready"]
    tab.visit("usage")
    assert tab.rows("GPU hours")[0]["Held"] == "1,500.0" and tab.rows("Storage")[0]["Stored"] == "410.0 GiB"


def test_a_run_has_a_live_log_plots_and_files(tab, busy, ps):
    (run,) = (run for run in ps()["runs"] if run["name"] == "vit-large")
    checks.check_live_log(tab, run["id"], lambda: busy.training_log.extend(f"{checks.NEW_LINE}\n".encode()))
    tab.focus("pre.log")
    tab.press("Home")
    tab.wait_for("main .status", "Paused")
    tab.click("button", "Go to the end")
    tab.wait_for("main .status", "Live")
    checks.check_plot(tab, run, "accuracy", "step 29: 0.81363")
    checks.check_download(tab, run["id"], "report.html", MARKUP)


def test_tab_reaches_the_plots_below_the_window(tab, busy):
    for number in range(20):
        busy.log_metric(busy.training, f"score_{number:02}", [1, 2])
    tab.visit(f"runs/{busy.training.identity.id}/metrics")
    tab.focus("figure[aria-label=score_00] .area")
    for number in range(1, 20):
        tab.wait_for(f"figure[aria-label=score_{number:02}] .area")
        tab.press("Tab")
        tab.wait_for(f"figure[aria-label=score_{number:02}] .area:focus")


def test_plots_have_gaps_spikes_and_plain_axes(tab, busy):
    order = busy.add_ended()
    busy.log_metric(order, "gap", [1, 2, sys.float_info.max, 3, 4])
    busy.log_metric(order, "constant", [3] * 5)
    busy.log_metric(order, "huge", [-1e308, 1.7e308])
    busy.log_metric(order, "spike", [100 if step == 1234 else 1 for step in range(3000)])
    tab.visit(f"runs/{order.identity.id}/metrics")
    assert tab.attribute("figure[aria-label=gap] path.line", "d").count("M") == 2
    assert tab.attribute("figure[aria-label=huge] path.line", "d") == "M0.00 100.00h0L100.00 0.00"
    assert tab.texts("figure[aria-label=constant] .ticks span") == ["4", "3", "2"]
    assert tab.texts("figure[aria-label=spike] .ticks span")[0] == "100"
    assert "extremes of 3,000 points" in tab.texts("figure[aria-label=spike] .axis")[0]


def test_the_pointer_redraws_only_its_plot(tab, busy):
    tab.visit(f"runs/{busy.training.identity.id}/metrics")
    move = """() => {
        const figure = document.querySelector("figure[aria-label=accuracy]");
        figure.querySelector(".area").dispatchEvent(new PointerEvent("pointermove", {clientX: 0}));
        return figure.querySelector(".axis").textContent;
    }"""
    # A redraw of the page would come only after this script.
    assert tab.evaluate(move) == "step 0: 0.02"


def test_all_who_wait_are_counted_and_a_card_says_all_about_its_holder(tab, busy):
    busy.add_job(waits="needs 2 CPUs")
    busy.board["cards"][-1]["holders"][0] |= {"person": "gita.subramanian@example.org", "is_borrowed": True}
    checks.until_equal(lambda: (tab.visit("gpus") and len(tab.rows("Queue")), 4), 10)
    assert tab.rows("Queue")[-1]["Team"] == "apps" and tab.texts(".figures div:has-text('Waiting') strong") == ["4"]
    assert tab.texts(".card:has-text('gita') .tag") == ["borrowed"]
    assert tab.evaluate(
        "[...document.querySelectorAll('.holder > *')].every(one => one.scrollWidth <= one.clientWidth)"
    )


def test_the_gpus_are_dated_when_only_the_runs_are_out_of_date(tab, busy):
    def fail_for_notes(_, what):
        if "unsaved" in what:
            raise UnreachableError("The Kubernetes API does not answer")

    busy.kubernetes.before = fail_for_notes
    checks.until_equal(lambda: (len(tab.texts(".stale .nodes, section[aria-label=Queue] .stale")), 2), 15)
    tab.wait_for("section[aria-label=Queue] .notice", "This is as of")


def test_failed_releases_leave_a_trace_and_name_their_exit_code(tab, busy):
    rejected = busy.add_release("defects", Result(1, "It is rejected."))
    first = busy.add_release("new", Result(3, "It did not start."))
    expected = [
        f"The release {first} of new has failed. It did not start.",
        f"the release {rejected} has failed. It is rejected. See its log",
    ]
    tab.visit("endpoints")
    checks.until_equal(lambda: (tab.texts(".notice:has-text('has failed')"), expected), 10)
    tab.visit(f"runs/{first}")
    assert tab.texts(".heading .badge") == ["failed (exit code 3)"]


def test_the_way_back_keeps_the_search_for_an_endpoint(tab, busy):
    busy.add_release("shop", None)
    tab.visit("runs?q=shop")
    checks.until_equal(lambda: (len(tab.rows("Active")), 1), 10)
    tab.click("link", "shop")
    tab.focus("a.back")
    tab.press("Enter")
    assert tab.attribute("input.search", "value") == "shop"


def test_usage_has_all_of_the_command_also_in_a_narrow_window(tab, monkeypatch):
    monkeypatch.setattr(parts, "list_copies", lambda _: [Copy("s3://b/weights/qwen", 2**30, [])])
    tab.resize(400)
    tab.visit("usage")
    expected = (
        "operator in apps",
        "Largest runs",
        "(code, served versions and others)",
        "s3://b/weights/qwen/",
        "no team",
    )
    assert [text for text in expected if text not in tab.all_text()] == []


def test_an_old_address_locks_no_other_tab(browser, busy):
    with busy.served() as url:
        browser.open(url)
        browser.open_beside(f"{url}-of-yesterday")
        browser.visit("runs")
        assert browser.rows("Active")


def test_a_sweep_is_sorted_by_numbers(tab, busy):
    upwards, downwards = checks.sorted_column(tab, busy.sweep.identity.id, "depth")
    assert upwards == ["8"] * 4 + ["16"] * 4 + ["128"] * 4 == downwards[::-1]
    upwards, downwards = checks.sorted_column(tab, busy.sweep.identity.id, "loss")
    assert upwards[:8] == downwards[7::-1] and upwards[8:] == downwards[8:] == ["nan", "", "", ""]


def test_search_and_pages_work_with_the_keyboard_and_names_stay_text(tab, busy):
    odd = busy.add_job(MARKUP, MARKUP, name=MARKUP, waits=MARKUP, gpus=1).identity.id
    tab.visit("runs")
    first = tab.rows("Ended")[0]["key"]
    tab.click("link", "Older")
    tab.wait_until_gone(f"tr[data-key='{first}']")
    tab.press("/", *"seed")
    tab.wait_for("section[aria-label=Active]")
    tab.press(*" 12")
    checks.until_equal(lambda: (len(tab.rows("Ended")), 11))
    tab.wait_for(".empty", "No active run matches")
    for path in ("gpus", "runs", f"runs/{odd}"):
        tab.visit(path)
        tab.wait_for("main", MARKUP)
        assert not tab.texts("main img, main script")


def test_it_stops_a_run_after_asking(tab, busy, ps):
    checks.check_stop(tab, ps, busy.training.identity.id)


def test_a_viewer_cannot_stop_and_a_revoked_grant_sees_nothing(browser, busy, ps):
    busy.role = "viewer"
    id_ = busy.training.identity.id
    with busy.served() as url:
        browser.open(url)
        checks.check_active_runs(browser, ps)
        assert not browser.texts("button.stop")
        browser.visit(f"runs/{id_}")
        browser.wait_for("pre.log", "step 2999")
        busy.role = "revoked"
        checks.check_no_data(browser, id_)


def test_it_says_what_is_missing_or_out_of_date(browser, busy):
    def unreachable(*_):
        raise UnreachableError("The Kubernetes API does not answer")

    busy.mlflow.fail(AWAY)
    with busy.served() as url:
        browser.open(url)
        browser.visit("runs")
        browser.wait_for("section[aria-label=Ended] [role=alert]", "MLflow")
        assert browser.rows("Active") and not browser.texts(".empty")
        busy.kubernetes.before = unreachable
        browser.wait_for("section[aria-label=Active] .notice", "does not answer. This is as of")
        assert browser.rows("Active") and browser.texts("[role=status]") == ["Out of date"]
        busy.kubernetes.before = lambda *_: None
        busy.mlflow.fail(None)
        browser.wait_for("[role=status]", "Live")
    browser.wait_for("[role=alert]", "mlops ui does not answer. This is as of")


def test_a_platform_that_hangs_is_not_taken_for_a_quiet_one(tab, busy):
    answered = Event()
    busy.kubernetes.before = lambda *_: answered.wait()
    tab.wait_for(".notice", "The platform is slow to answer. This is as of")
    answered.set()
    tab.wait_for("[role=status]", "Live")


def test_a_hidden_tab_does_not_poll(tab):
    assert tab.requests_while(4, True) == []
    assert all(url.startswith("http://127.0.0.1:") for url in tab.requests_while(4, False) or [""])


def test_the_private_file_leads_to_an_empty_platform_and_the_address_alone_to_nothing(browser, tmp_path):
    (tmp_path / "login").mkdir()
    with BusyPlatform().served() as url, redirect_file(url) as file:
        assert "token" not in browser.open(file.as_uri())
        for view in VIEWS:
            browser.visit(view)
            assert browser.texts(".empty") and not browser.texts("[role=alert]")
        browser.open(url.partition("#")[0])
        browser.wait_for("[role=alert]", "lacks the token")
