"""What the enforcer of network policies costs a run's start and a prediction, on one platform with and without it.

python bench/policies.py        exit 1: a bound is missed
"""

from __future__ import annotations

import json
import shlex
import sys
import tempfile
from pathlib import Path
from statistics import median

from common import at_rest
from failure_site import configure
from ml_platforms import ONE_NODE
from ml_site import ml_platform, up
from results import publish
from workbench import seconds
from workbench_site import ONE_REPLICA, Member

ROUNDS, RUNS = 3, 7
START, OPEN, NEW = "`mlops run true`, s", "a request on an open connection, ms", "a request with a new connection, ms"
MOST_ADDED = {START: 1.0, OPEN: 0.3, NEW: 1.0}
SERVER = """
    async def app(scope, receive, send):
        await receive()
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
        await send({"type": "http.response.body", "body": b"{}"})
"""


def measure(ada: Member) -> dict[str, float]:
    client = shlex.join([sys.executable, str(Path(__file__).with_name("ml_requests.py"))])
    at_rest()
    figures = {START: seconds(ada, "mlops run true 2>/dev/null", RUNS)}
    at_rest()
    for name, function in ((OPEN, "endpoints"), (NEW, "new_connections")):
        figures[name] = json.loads(ada.shell(f"KEY=$(mlops key shop) {client} {function} shop-vision"))["shop-vision"]
    return figures


def main() -> int:
    settings = ONE_NODE | {"teams": [{"name": "vision"}, {"name": "speech"}]}
    rounds: dict[bool, list[dict[str, float]]] = {False: [], True: []}
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), **settings) as lab:
        ada = Member.logged_in(lab, "bench", "operator", "--team", "vision")
        ada.write("requirements.txt", "uvicorn\n")
        ada.write("server.py", SERVER)
        ada.mirror()
        ada("serve", *ONE_REPLICA, "--port=8000", "--", "uvicorn", "server:app")
        ada("run", "true")
        for is_enforced in (False, True) * ROUNDS:
            configure(lab.config, network={"policies": is_enforced})
            up(lab)
            rounds[is_enforced].append(measure(ada))
        ada("stop", "shop", "--yes")
    lines = ["| | without | with the enforcer | added | bound |", "|---|---|---|---|---|"]
    is_within_bounds = True
    for name, bound in MOST_ADDED.items():
        without = median(figures[name] for figures in rounds[False])
        enforced = median(figures[name] for figures in rounds[True])
        lines.append(f"| {name} | {without:.2f} | {enforced:.2f} | {enforced - without:.2f} | {bound} |")
        is_within_bounds &= enforced - without <= bound
    method = (
        f"One node with two teams. The enforcer is switched off and on {ROUNDS} times; medians of the medians of "
        f"{RUNS} runs and of 1000 requests. These pass HAProxy, the ingress and the gateway, to a program that answers "
        "at once."
    )
    publish("policies", "Network policies", [method, "", *lines])
    return int(not is_within_bounds)


if __name__ == "__main__":
    sys.exit(main())
