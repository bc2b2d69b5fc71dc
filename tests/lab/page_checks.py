"""What the page of `mlops ui` must show in a browser, on a lab's platform and on the stand-ins alike."""

import json
import shutil
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from ml_site import install

NEW_LINE = "<img src=x onerror=alert(1)> has arrived"


class RemoteTab:
    """Has the methods of the Tab in page_browser.py. That is a process of its own, so it can be in a lab's network."""

    def __init__(self, process):
        self._process = process

    def __getattr__(self, method):
        return partial(self._call, method)

    def _call(self, *words):
        answer = self._ask(*words)
        assert "error" not in answer, f"{words}: {answer['error']}\nThe page has: {self._ask('all_text')}"
        return answer["result"]

    def _ask(self, *words):
        self._process.stdin.write(f"{json.dumps(words)}\n")
        self._process.stdin.flush()
        line = self._process.stdout.readline()
        assert line, "the browser has ended"
        return json.loads(line)


@contextmanager
def browser_tab(folder, start):
    """Installs Playwright into a folder, and yields a tab. `start` starts a process, as `Member.start` does."""
    assert shutil.which("chromium"), "Chromium is missing: apt-get install chromium"
    script = Path(__file__).with_name("page_browser.py")
    words = [*install(folder, "playwright"), sys.executable, script, shutil.which("chromium")]
    with start(*words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=None) as process:
        yield RemoteTab(process)


@contextmanager
def served_page(member):
    """Runs `mlops ui` for a member of a lab's platform, and yields its address. Ctrl-C has to end it quietly."""
    with member.start("mlops", "ui", "--no-browser") as process:
        try:
            url = process.stdout.readline().strip()
            assert url.startswith("http://127.0.0.1:"), process.stderr.read()
            yield url
        finally:
            process.send_signal(signal.SIGINT)
        said = process.communicate(timeout=30)[1]
        assert process.returncode == 130 and "Traceback" not in said, said


def until_equal(read, seconds=60):
    """Waits until `read` returns two equal things. The page follows the platform with a delay."""
    end = time.monotonic() + seconds
    shown, expected = read()
    while shown != expected and time.monotonic() < end:
        time.sleep(0.5)
        shown, expected = read()
    assert shown == expected


def check_active_runs(tab, ps):
    """`ps` returns the JSON of `mlops ps` with these options."""

    def read():
        shown = {row["key"]: (row["State"], row["Person"], row["GPUs"], row["Run"]) for row in tab.rows("Active")}
        expected = {}
        for run in ps()["runs"]:
            description = shown.get(run["id"], [""])[-1]
            if not all(text in description for text in (run["name"], run["command"], run["reason"].split("\n")[0])):
                description = run
            expected[run["id"]] = (run["state"], run["person"], str(run["gpus"] or ""), description)
        return shown, expected

    tab.visit("runs")
    until_equal(read)


def check_ended_runs(tab, ps):
    def read():
        shown = {row["key"]: row["State"] for row in tab.rows("Ended")}
        ended = [run for run in ps("--all")["runs"] if run["state"] in ("finished", "failed")]
        assert ended
        states = {
            run["id"]: f"{run['state']} (exit code {run['exit_code']})".removesuffix(" (exit code 0)") for run in ended
        }
        return {id_: shown.get(id_) for id_ in states}, states

    tab.visit("runs")
    until_equal(read)


def check_queue(tab, ps):
    def read():
        rows = [row for row in tab.rows("Queue") if row["Place"].isdigit()]
        listed = ps("--all")
        reasons = {run["id"]: run["reason"] for run in listed["runs"]}
        shown = [(int(row["Place"]), row["Person"], row.get("key") and row["Why it waits"]) for row in rows]
        waiting = [entry for entry in listed["queue"] if entry["place"]]
        expected = [(entry["place"], entry["person"], reasons.get(entry["id"])) for entry in waiting]
        return shown, expected or "somebody waits"

    tab.visit("gpus")
    until_equal(read)


def check_live_log(tab, id_, add_line):
    """`add_line` makes the program print NEW_LINE."""
    tab.visit(f"runs/{id_}")
    tab.wait_for("main .status", "Live")
    add_line()
    tab.wait_for("pre.log", NEW_LINE)
    assert not tab.texts("pre.log *")


def check_plot(tab, run, key, last):
    """`last` is the text for the metric's last point."""
    tab.visit(f"runs/{run['id']}/metrics")
    figure = f"figure[aria-label='{key}']"
    tab.wait_for(f"{figure} .area")
    assert "L" in tab.attribute(f"{figure} path.line", "d")
    tab.focus(f"{figure} .area")
    tab.press("End")
    tab.wait_for(f"{figure} .axis", last)
    assert tab.attribute(".heading a", "href").endswith(f"/#/experiments/{run['experiment_id']}/runs/{run['run']}")


def check_download(tab, id_, path, text):
    tab.visit(f"runs/{id_}/files")
    assert tab.download(path) == [Path(path).name, text]


def sorted_column(tab, id_, title):
    """Sorts a sweep by a column, in both directions. Returns its texts for each."""
    tab.visit(f"runs/{id_}")
    columns = []
    for order in ("ascending", "descending"):
        tab.click("button", title)
        tab.wait_for(f"th[aria-sort={order}]", title)
        columns.append([row[title] for row in tab.rows("Runs")])
    return columns


def check_stop(tab, ps, id_):
    """Declines with the keyboard alone, and then agrees."""
    tab.visit("runs")
    tab.focus(f"button[aria-label='Stop {id_}']")
    tab.press("Enter")
    tab.wait_for("dialog[open]", "Stop")
    tab.press("Enter")
    tab.wait_until_gone("dialog[open]")
    assert id_ in [run["id"] for run in ps()["runs"]]
    tab.press("Enter")
    tab.wait_for("dialog[open]", "Stop")
    tab.press("Tab", "Enter")
    tab.wait_until_gone("dialog[open]")
    tab.wait_for(f"section[aria-label=Ended] tr[data-key='{id_}']", "stopped")
    assert id_ not in [run["id"] for run in ps()["runs"]]


def check_no_data(tab, *ids):
    """The open view loses its data, and no other has any."""
    tab.wait_for("h1", "No access")
    for path in (None, "gpus", "runs", "schedules", "endpoints", "usage", *(f"runs/{id_}" for id_ in ids)):
        if path:
            tab.visit(path)
        (text,) = tab.texts("#app")
        assert "mlops login" in text and not tab.texts("table, .card, pre") and not any(id_ in text for id_ in ids)
