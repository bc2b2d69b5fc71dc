"""Each page of `mlops ui` beside `mlops ps`, with 1,000 runs and a log of 1 GiB.

python bench/page.py [TEAM]        exit 1: a bound is missed

TEAM is for a running lab with teams, which MLOPS_INFRA_TEST_PLATFORM names.
"""

from __future__ import annotations

import sys
import tempfile
import time
from pathlib import Path
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from ml_platforms import ONE_NODE
from ml_site import ml_platform
from page_checks import RemoteTab, browser_tab, served_page
from results import publish
from workbench import seconds
from workbench_site import Member

from mlops_infra.client.page.reads import FRESH_SECONDS

BOUND = 1.5
ROUNDS = 3
TRAIN = "echo saved >outputs/result; seq 100000; echo training; sleep 3000"


def load_time(ada: Member, tab: RemoteTab, path: str, proof: str) -> float:
    """The time from entering the address to the last part, with a new server, which has not read this page before."""
    with served_page(ada) as url:
        tab.open(url)
        tab.leave()
        time.sleep(FRESH_SECONDS)
        took = tab.visit(path)
        assert tab.texts(proof) and not tab.texts("[role=alert]"), f"{path} shows: {tab.all_text()}"
        tab.leave()
    return took


def measure(ada: Member, tab: RemoteTab, live: str) -> tuple[list[str], bool]:
    sweep, long = ada.run(sys.executable, Path(__file__).with_name("page_data.py"), timeout=1500).stdout.split()
    ada.until_logged(live, "training")
    pages = {
        "GPUs and the queue": ("gpus", ".card"),
        "runs": ("runs", "a[data-key=older]"),
        "a search of all runs": ("runs?q=seed+77", "section[aria-label=Ended] td"),
        "the log of 1 GiB": (f"runs/{long}/log", "pre.log"),
        "a live log": (f"runs/{live}/log", "pre.log"),
        "four metrics of 5,000 points": (f"runs/{long}/metrics", "path.line"),
        "files": (f"runs/{live}/files", "section[aria-label=Files] .part"),
        "a sweep of 50": (f"runs/{sweep}", "button.sort"),
        "schedules": ("schedules", ".part"),
        "endpoints": ("endpoints", ".part"),
        "usage": ("usage", ".figures"),
    }
    lines = ["| page | seconds | `mlops ps` | ratio |", "|---|---|---|---|"]
    ratios = []
    for name, (path, proof) in pages.items():
        took = median(load_time(ada, tab, path, proof) for _ in range(ROUNDS))
        ps = seconds(ada, "mlops ps", ROUNDS)
        ratios.append(took / ps)
        lines.append(f"| {name} | {took:.2f} | {ps:.2f} | {ratios[-1]:.2f} |")
        print(lines[-1], flush=True)
    return lines, max(ratios) <= BOUND


def main() -> int:
    settings = ONE_NODE | {"ml": {"registry": False}}
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), **settings) as lab:
        ada = Member.logged_in(lab, "bench", "operator", *(f"--team={team}" for team in sys.argv[1:]))
        live = ada.json("run", "--detach", "--gpus=1", "--cpus=0.1", TRAIN)["id"]
        try:
            with browser_tab(Path(folder), ada.start) as tab:
                lines, is_within = measure(ada, tab, live)
        finally:
            ada("stop", live)
    about = (
        "One node, Chromium and the client on the same cores. The 1,000 runs are only in MLflow, so `mlops ps` lists "
        f"one. Each page is loaded from its address, from a new server. Medians of {ROUNDS}; bound {BOUND}."
    )
    publish("page", "The page of mlops ui", [about, "", *lines])
    return int(not is_within)


if __name__ == "__main__":
    sys.exit(main())
