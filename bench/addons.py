"""`up` without changes, with five Helm charts and without any.

python bench/addons.py        exit 1: the charts add more than 0.5 s

The charts are those of tests/lab/charts, rendered before. Large ones cost more, because all their objects are read.
"""

from __future__ import annotations

import sys
import time
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from addon_site import CHARTS, three_hosts
from failure_site import configure
from own_lab import Lab, bench_lab
from results import publish

RUNS, MOST_SECONDS = 9, 0.5
ADDONS = [
    {"name": "operator", "chart": str(CHARTS / "operator")},
    *({"name": f"shop-{number}", "chart": str(CHARTS / "shop")} for number in range(4)),
]


def seconds_of_up(lab: Lab) -> float:
    lab.product("--lab", "up", "--yes", "--no-smoke")
    time.sleep(10)  # new pods keep the cores busy
    times = []
    for _ in range(RUNS):
        began = time.monotonic()
        if not lab.product_json("--lab", "up")["plan"]["empty"]:
            raise SystemExit("`up` had something to change")
        times.append(time.monotonic() - began)
    return median(times)


def main() -> int:

    with bench_lab(change=lambda document: three_hosts(document, addons=ADDONS)) as lab:
        with_charts = seconds_of_up(lab)
        configure(lab.config, addons=[])
        without = seconds_of_up(lab)
    lines = [
        f"Three hosts, small charts with 3 to 5 objects; medians of {RUNS} runs.",
        "",
        f"- with five charts: {with_charts:.2f} s; without: {without:.2f} s",
        f"- the charts add {with_charts - without:.2f} s (bound {MOST_SECONDS})",
    ]
    publish("addons", "`up` without changes, with Helm charts", lines)
    return int(with_charts - without > MOST_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
