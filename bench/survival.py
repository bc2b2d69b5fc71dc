"""Each host of the reference platform loses its power in turn, under a steady load.

python bench/survival.py        exit 1: an alert was missing or late, data was lost, or an address stayed away for 60 s

`HostDown` waits 18 s instead of 3 min. Grafana is a stand-in that uses almost no memory.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from typing import Any

import common  # noqa: F401 - it puts the tests' helpers on the path
from failure_site import DOMAIN, LB, database, merge
from load import KUBECTL, deploy_website
from own_lab import Lab, bench_lab
from platform_lab import WEBSITE, PlatformLab, wait_for
from results import publish
from webhook import ADDRESS, PORT, Webhook

from mlops_infra.kube.pod import Pod
from mlops_infra.lab.poll import READABLE

OFF, MOST_SECONDS, MOST_MEMORY = 70, 60, 400
"""Seconds without power; seconds until monitoring and MetalLB's addresses must answer; MiB for the second replicas."""
SETTINGS = {
    "lb": {"ingress": {"proxy_protocol": True}},
    "ingress": {"domain": DOMAIN},
    "monitoring": {
        # HostDown waits 18 s instead of 3 min.
        "alert_delay": 0.1,
        "prometheus": {"scrape_interval": "10s"},
        "grafana": {"volume": "1Gi"},
        "receivers": [{"name": "hook", "webhook": {"url": f"http://hook.default:{PORT}/alerts"}}],
    },
}
# Real receivers have names too, so the alert needs the cluster's DNS.
HOOK = f"""{KUBECTL} apply -f - <<'END'
apiVersion: v1
kind: Service
metadata: {{name: hook}}
spec: {{ports: [{{port: {PORT}}}]}}
---
apiVersion: v1
kind: Endpoints
metadata: {{name: hook}}
subsets: [{{addresses: [{{ip: {ADDRESS}}}], ports: [{{port: {PORT}}}]}}]
END
"""
BOUNDED = ("MetalLB: website", "MetalLB: Grafana", "node port: Grafana", "node port: Prometheus")
TOP = f"{KUBECTL} -n monitoring top pods --no-headers"
WITHOUT_API = ("lb-1", "MetalLB: website")
"""Workers reach the API only through the load balancer. The address answers, but with 503: no pod counts as ready."""
WRITE = (
    f"{KUBECTL} -n shop exec ledger-0 -- sh -c 'echo {{0}} >>/data/rows && sync' && {KUBECTL} create configmap {{0}}"
)


@dataclass(frozen=True)
class Cut:
    """`alert`: seconds until HostDown arrived. `copies`: how often it did. `away`: the last failed request."""

    host: str
    ran: list[str]
    alert: float | None
    copies: int
    away: dict[str, float]
    kept: bool


def address_of(lab: Lab, namespace: str, service: str) -> str:
    return lab.root("master-1", f"{KUBECTL} -n {namespace} get service {service} -o jsonpath={{..ingress[0].ip}}")


def targets(lab: Lab, master: str) -> dict[str, tuple[str, str]]:
    """Address and URL by name. `master` lends its node ports."""
    node, website = lab.twin.host(master).address, f"http://{WEBSITE}/"
    return {
        "HAProxy: API": (LB, f"https://api:6443{READABLE}"),
        "HAProxy: website": (LB, website),
        "MetalLB: website": (address_of(lab, "ingress-nginx", "ingress-nginx-controller-lb"), website),
        "MetalLB: Grafana": (address_of(lab, "monitoring", "grafana-lb"), "http://grafana:3000/api/health"),
        "node port: Grafana": (node, "http://grafana:30300/api/health"),
        "node port: Prometheus": (node, "http://prometheus:30900/-/ready"),
    }


def pods(lab: Lab) -> list[dict[str, Any]]:
    return list(
        json.loads(lab.root("master-1", f"{KUBECTL} get pods -A -o json", check=False) or "{}").get("items", ())
    )


def is_settled(lab: Lab) -> bool:
    listed = pods(lab)
    return bool(listed) and all(Pod(one).is_ready and "deletionTimestamp" not in one["metadata"] for one in listed)


def host_down(hook: Webhook, host: str) -> int:
    wanted = {"alertname": "HostDown", "node": host}.items()
    return sum(one["status"] == "firing" and wanted <= one["labels"].items() for one in hook.alerts())


def cut(lab: Lab, hook: Webhook, host: str) -> Cut:
    master, word = "master-2" if host == "master-1" else "master-1", f"before-{host}-{time.time():.0f}"
    ours = (
        pod for pod in pods(lab) if pod["metadata"]["namespace"] == "monitoring" and pod["spec"]["nodeName"] == host
    )
    ran = sorted({pod["metadata"]["labels"]["app.kubernetes.io/name"] for pod in ours} - {"node-exporter"})
    lab.root(master, WRITE.format(word))
    earlier, alert = host_down(hook, host), None
    poll = (sys.executable, "-m", "mlops_infra.lab.poll", "3600", "2", "3")
    polls = {
        name: subprocess.Popen(lab.inside(*poll, *where), stdout=subprocess.PIPE)
        for name, where in targets(lab, master).items()
    }
    time.sleep(1)
    began = time.monotonic()
    lab.product("lab", "fail", "power", host)
    while (passed := time.monotonic() - began) < (OFF if alert else 3 * OFF):
        alert = alert or (passed if host_down(hook, host) > earlier else None)
        time.sleep(0.5)
    for child in polls.values():
        child.terminate()
    seen = {name: json.loads(child.communicate()[0]) for name, child in polls.items()}
    away = {name: max((at for at, *_ in (*one["failed"], *one["unready"])), default=0) for name, one in seen.items()}
    copies = host_down(hook, host) - earlier
    lab.product("lab", "heal", host)
    wait_for(lambda: is_settled(lab), 400, 3)
    read = f"{KUBECTL} -n shop exec ledger-0 -- cat /data/rows; {KUBECTL} get configmap {word} -o name"
    return Cut(host, ran, alert, copies, away, lab.root(master, read, check=False).count(word) == 2)


def added_memory(lab: Lab) -> int:
    """MiB of the pods that `monitoring.replicas: 2` adds."""
    rows = map(str.split, lab.root("master-1", TOP).splitlines())
    return sum(
        int(row[2].removesuffix("Mi"))
        for row in rows
        if row[0].startswith(("prometheus-2-", "grafana-2-", "failover-"))
    )


def report(cuts: list[Cut], memory: int) -> tuple[list[str], bool]:
    names = list(cuts[0].away)
    lines = [
        f"Seconds from the loss of power to the alert, and to the last failed request. Each host was off for {OFF} s.",
        "",
        f"| host | its pods of monitoring | alert | messages | {' | '.join(names)} | data |",
        "|---" * (len(names) + 5) + "|",
    ]
    for one in cuts:
        away = ("until it returns" if s > OFF - 3 else f"{s:.0f}" for s in one.away.values())
        alert = f"{one.alert:.0f}" if one.alert else "**missing**"
        cells = (one.host, ", ".join(one.ran), alert, str(one.copies), *away, "kept" if one.kept else "**lost**")
        lines.append(f"| {' | '.join(cells)} |")
    usual = min((one.alert for one in cuts if one.alert and "prometheus" not in one.ran), default=0)
    slowest = max(one.alert or 0 for one in cuts)
    longest = max(one.away[name] for one in cuts for name in BOUNDED if (one.host, name) != WITHOUT_API)
    lines += [
        "",
        f"- the alert: {min(one.alert or 0 for one in cuts):.0f} to {slowest:.0f} s (bound: twice {usual:.0f})",
        f"- Grafana, Prometheus and MetalLB's addresses answer again after {longest:.0f} s (bound {MOST_SECONDS});",
        "  not counted: without the only load balancer the website's address answers with 503",
        f"- the second replicas and their proxy use {memory} MiB, with a stand-in for Grafana (bound {MOST_MEMORY})",
    ]
    is_whole = all(one.alert and one.kept for one in cuts)
    return lines, is_whole and slowest <= 2 * usual and longest <= MOST_SECONDS and memory <= MOST_MEMORY


def main() -> int:
    with bench_lab(change=lambda document: merge(document, SETTINGS)) as lab:
        lab.product("--lab", "up", "--yes", "--no-smoke", "--allow-data-loss")
        lab.root("master-1", f"{KUBECTL} delete poddisruptionbudget web --ignore-not-found")
        deploy_website(lab)
        lab.root("master-1", database("ledger"))
        lab.root("master-1", HOOK)
        environment = PlatformLab(lab.config, os.environ["MLOPS_INFRA_LAB_INSTANCE"]).environment
        hook, cuts = Webhook.start(lab.directory / "alerts", environment), []
        try:
            wait_for(lambda: is_settled(lab), 300, 3)
            for host in sys.argv[1:] or reversed(lab.names):
                cuts.append(cut(lab, hook, host))
                print(cuts[-1], flush=True)
        finally:
            hook.stop()
        wait_for(lambda: "prometheus-2-" in lab.root("master-1", TOP, check=False), 180, 3)
        lines, reached = report(cuts, added_memory(lab))
    publish("survival", "Each host loses its power", lines)
    return int(not reached)


if __name__ == "__main__":
    sys.exit(main())
