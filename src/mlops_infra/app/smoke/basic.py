"""`smoke`: pods on every worker in a temporary namespace, probed from inside and outside the cluster.

The pods run the image of CoreDNS, which every kubeadm cluster has, so an air-gapped site needs no other. Probes read
its metrics page, which contains the random zone name of this test. Probes from inside the cluster run in the network
namespace of a pod, with the bash of its host. `kubectl exec` would need a shell in the image, and fails when the
kubelet's certificate is wrong, which is not a fault of the network.
"""

from __future__ import annotations

import queue
import secrets
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from mlops_infra.app.certificates import addon_certificates
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.smoke.basic_checks import (
    NOT_RUN,
    Deployed,
    ProbeResult,
    Result,
    SmokeCheck,
    check_balancer,
    check_certificate,
    check_dns,
    check_ingress,
    check_node_ports,
    check_pods,
    check_running,
    check_service,
    parse_deployed,
    parse_probes,
    printf_words,
    query,
    with_missing_probes,
)
from mlops_infra.app.smoke.from_workstation import can_reach, fetch, repeat
from mlops_infra.app.smoke.hosts import PATIENCE, SmokeRun
from mlops_infra.common.threads import in_background
from mlops_infra.core.address import bracketed
from mlops_infra.errors import ExitCode, InfraError, UnreachableError
from mlops_infra.model.entrance import entrance_address
from mlops_infra.model.sections.hosts import Host
from mlops_infra.render import render
from mlops_infra.resources import kubectl_prelude
from mlops_infra.resources.api_wait import LONGEST_WAIT
from mlops_infra.transport import Transport

__all__ = ["SmokeResult", "run_smoke"]

LABEL = "app.kubernetes.io/managed-by=mlops-infra-smoke"
START = 60
"""Seconds without progress while pods start and a Service gets its address."""
MOST_NODES = 10
"""At most this many nodes take part, spread evenly over cluster.yaml: every pair of them is probed."""


@dataclass(frozen=True, slots=True)
class SmokeResult:
    """`not_cleaned`: why the namespace could not be deleted; empty where it could."""

    namespace: str
    checks: tuple[SmokeCheck, ...]
    seconds: float
    notes: tuple[str, ...] = ()
    not_cleaned: str = ""

    @property
    def ok(self) -> bool:
        return not self.not_cleaned and all(c.result is not Result.FAILED for c in self.checks)

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.DONE if self.ok else ExitCode.CHANGES


def run_smoke(
    context: SiteContext,
    transport: Transport,
    report: Callable[[str], None],
    *,
    limit: Sequence[str] = (),
    full: bool = False,
) -> SmokeResult:
    """Runs the test and always deletes its namespace. `full`: on all nodes, with an ML service, a volume, monitoring.

    `report` gets each step as it starts. Raises UnreachableError where no master responds.
    """
    started = time.monotonic()
    cluster = context.cluster
    candidates = [n for n in cluster.pod_nodes or cluster.hosts.masters if n.name not in context.maintenance]
    chosen = [n for n in candidates if not limit or n.name in limit] or list(candidates)
    nodes = _spread(chosen, len(chosen) if full else MOST_NODES)
    run = SmokeRun(context, transport, secrets.token_hex(4), nodes, int(time.time()), report)
    more = None
    if full:
        from mlops_infra.app.smoke.full import FullTest  # only for --full

        more = FullTest(run, report)
    with ended_by_sigterm():
        report("connecting to a master")
        # Connections to workers and load balancers are made in the meantime.
        for name in [n.name for n in nodes] + [b.name for b in cluster.hosts.lb]:
            in_background(partial(run.session, name))  # an error is reported when the host is needed
        masters = _masters(run)
        left = ""
        deployed_on: list[str] = []
        checks: tuple[SmokeCheck, ...] = ()
        notes: tuple[str, ...] = ()
        try:
            report(f"a pod on {', '.join(n.name for n in nodes)}, Services, an Ingress")
            deployed, seconds = _deploy(run, masters, deployed_on, more.start if more else None)
            report("probing from inside and outside the cluster")
            probes, notes = _probe_all(run, deployed, deployed_on[-1])
            checks = _evaluate(run, deployed, probes, seconds)
            if more:
                outside = "" if _from_this_machine(run) else next((b.name for b in cluster.hosts.lb), deployed_on[-1])
                checks += more.checks(deployed, entrance=entrance_address(cluster), outside=outside)
        finally:
            if deployed_on:
                report("cleaning up")
                left = _clean(run, deployed_on + [m for m in masters if m not in deployed_on])
    return SmokeResult(run.namespace, checks, round(time.monotonic() - started, 2), notes, left)


def _from_this_machine(run: SmokeRun) -> bool:
    cluster = run.context.cluster
    return cluster.ssh.bastion is None and can_reach(cluster.endpoint_address, cluster.endpoint_port)


def _spread(nodes: Sequence[Host], most: int) -> tuple[Host, ...]:
    if len(nodes) <= most:
        return tuple(nodes)
    return tuple(nodes[i * len(nodes) // most] for i in range(most))


def _masters(run: SmokeRun) -> list[str]:
    """The masters, the first that could be reached first; does not wait for the others."""
    names = [h.name for h in run.context.cluster.hosts.masters]
    answers: queue.Queue[tuple[str, InfraError | None]] = queue.Queue()

    def connect(name: str) -> None:
        try:
            run.session(name)
            answers.put((name, None))
        except InfraError as error:
            answers.put((name, error))

    for name in names:
        threading.Thread(target=connect, args=(name,), daemon=True).start()
    failures: list[str] = []
    for _ in names:
        name, problem = answers.get()
        if problem is None:
            return [name, *(n for n in names if n != name)]
        failures.append(f"{name}: {problem.brief}")
    raise UnreachableError("no master can be reached", details="\n".join(failures), remedy="mlops-infra hosts ping")


def _deploy(
    run: SmokeRun, masters: Sequence[str], deployed_on: list[str], created: Callable[[str, Deployed], None] | None
) -> tuple[Deployed, float]:
    """Creates the objects through the first master whose API server is ready; adds its name to `deployed_on` before.

    `created` gets this master and what is known so far, as soon as the objects exist.
    """

    def follow(master: str, lines: list[str], line: str) -> None:
        lines.append(line)
        if created and line == "= created":
            created(master, parse_deployed("\n".join(lines)))

    names = {"namespace": run.namespace, "token": run.token}
    objects = render("smoke/objects.yaml.j2", **names, started=run.started, nodes=[n.name for n in run.nodes])
    asked_for = run.context.cluster.metallb.asked_for()
    failures: list[str] = []
    for name in masters:
        started = time.monotonic()
        script = render(
            "smoke/deploy.sh.j2",
            server=run.server(name), lock=run.lock, label=LABEL, started=run.started, namespace=run.namespace,
            objects=objects.rstrip(), patience=START,
            balancer=render("smoke/balancer.yaml.j2", **names, annotations=asked_for).rstrip(),
            ingress=render("smoke/ingress.yaml.j2", **names, host=run.host).rstrip(),
        )  # fmt: skip
        try:
            run.session(name)
            deployed_on.append(name)
            deployed = parse_deployed(run.run_at_api(name, script, LONGEST_WAIT + 300.0, partial(follow, name, [])))
        except InfraError as error:
            failures.append(f"{name}: {error.brief} {error.details}")
            continue
        kind, _, text = deployed.problem.partition(" ")
        if not kind:
            return deployed, time.monotonic() - started
        failures.append(f"{name}: {text}")
        if kind != "no-api":
            break
        deployed_on.remove(name)  # the script stopped before it created anything
    raise InfraError(
        "the smoke test could not start",
        details="\n".join(failures),
        cause="No API server is ready, CoreDNS is not installed, or the API refuses the objects of the test.",
        remedy="mlops-infra status",
    )


# --- probes -----------------------------------------------------------------------------------------------------------


def _service_name(run: SmokeRun) -> str:
    return f"smoke.{run.namespace}.svc.{run.context.cluster.network.dns_domain}"


def _probe_all(run: SmokeRun, deployed: Deployed, master: str) -> tuple[list[ProbeResult], tuple[str, ...]]:
    """Runs all probes in parallel: from the pod of each worker, a host on the node network, and this machine."""
    cluster = run.context.cluster
    probes: list[ProbeResult] = []
    notes: list[str] = []
    from_here = _from_this_machine(run)
    outside = [b.name for b in cluster.hosts.lb] or [master]
    commands = _outside(run, deployed, outside[0], with_http=not from_here)

    def inside(name: str) -> list[ProbeResult]:
        others = [(node, address) for node, address in deployed.pods.items() if node != name]
        script = render(
            "smoke/inside.sh.j2",
            token=run.token, patience=PATIENCE, namespace=run.namespace, pods=others, service=deployed.service,
            pod=deployed.names[name], query=printf_words(query(_service_name(run))),
        )  # fmt: skip
        said = run.run_script(name, script, PATIENCE + 30.0)
        if said.startswith("! no-pod "):
            raise InfraError(said.strip().removeprefix("! no-pod "))
        return list(parse_probes(said, name))

    def host_outside() -> list[ProbeResult]:
        script = render("smoke/outside.sh.j2", token=run.token, patience=PATIENCE, commands=commands)
        last: InfraError | None = None
        for name in outside:
            try:
                return list(parse_probes(run.run_script(name, script, PATIENCE + 30.0), name))
            except InfraError as error:
                last = error
        raise last or InfraError("no host can run the probes")

    def attempt(host: str, work: Callable[[], list[ProbeResult]]) -> list[ProbeResult]:
        try:
            return work()
        except InfraError as error:
            return [ProbeResult(NOT_RUN, host, ok=False, seconds=0, text=error.brief)]

    work = [partial(attempt, node, partial(inside, node)) for node in deployed.pods]
    if commands:
        work.append(partial(attempt, outside[0], host_outside))
    if cluster.ingress.domain and deployed.ingress_class and entrance_address(cluster):
        work.append(partial(attempt, master, partial(_certificate, run, master)))
    if from_here:
        work += [partial(_one, probe) for probe in _from_here(run, deployed)]
    else:
        notes.append(f"this machine does not reach the node network: {outside[0]} ran the probes instead")
    with ThreadPoolExecutor(max(1, min(64, len(work)))) as pool:
        for found in pool.map(lambda job: job(), work):
            probes += found
    return probes, tuple(notes)


def _certificate(run: SmokeRun, master: str) -> list[ProbeResult]:
    cluster = run.context.cluster
    entrance = entrance_address(cluster)
    served, *_ = addon_certificates(cluster)
    script = render(
        "smoke/certificate.sh.j2",
        namespace=served.namespace, secret=served.name, domain=cluster.ingress.domain, patience=PATIENCE,
        address=f"{bracketed(entrance)}:{cluster.lb.ingress.https_port}",
        is_own=cluster.ingress.tls is not None,
    )  # fmt: skip
    return list(parse_probes(run.run_script(master, f"set -e\n{kubectl_prelude()}{script}", PATIENCE + 30.0), master))


def _one(probe: Callable[[], ProbeResult]) -> list[ProbeResult]:
    return [probe()]


def _http_probes(run: SmokeRun, deployed: Deployed) -> Iterable[tuple[str, str, int, str, bool]]:
    """Yields ID, address, port, HTTP host, TLS."""
    cluster = run.context.cluster
    if deployed.node_port:
        for node in (n for n in cluster.nodes if n.name not in run.context.maintenance):
            yield f"nodeport:{node.name}", node.node_address, deployed.node_port, "smoke", False
    if deployed.balancer:
        yield "lb", deployed.balancer, 80, "smoke", False
    if deployed.ingress_class and (entrance := entrance_address(cluster)):
        yield "ingress-http", entrance, cluster.lb.ingress.http_port, run.host, False
        yield "ingress-https", entrance, cluster.lb.ingress.https_port, run.host, True


def _from_here(run: SmokeRun, deployed: Deployed) -> list[Callable[[], ProbeResult]]:
    return [
        partial(repeat, id, fetch(address, port, host, "/metrics", run.token, tls=tls), run.here(PATIENCE))
        for id, address, port, host, tls in _http_probes(run, deployed)
    ]


def _outside(run: SmokeRun, deployed: Deployed, host: str, *, with_http: bool) -> list[tuple[str, list[str]]]:
    """Probes for a host on the node network: HTTP only where this machine cannot send it, ARP unless the host may
    announce the address itself, since it would not hear its own reply."""
    cluster, commands = run.context.cluster, []
    if deployed.balancer and not cluster.runs_pods(cluster.host_named(host)):
        commands.append(("arp", ["neighbour", deployed.balancer]))
    if with_http:
        commands += [
            (id, ["fetch_tls" if tls else "fetch", address, str(port), host, "/metrics"])
            for id, address, port, host, tls in _http_probes(run, deployed)
        ]
    return commands


def _evaluate(run: SmokeRun, deployed: Deployed, probes: list[ProbeResult], seconds: float) -> tuple[SmokeCheck, ...]:
    checks = (
        check_running(deployed, [n.name for n in run.nodes], round(seconds, 2)),
        check_dns(probes, _service_name(run), deployed.service),
        check_pods(probes, [n.name for n in run.nodes]),
        check_service(probes),
        check_node_ports(probes, deployed.node_port),
        *check_balancer(deployed, probes),
        *check_ingress(deployed, probes, entrance_address(run.context.cluster)),
        *check_certificate(probes),
    )
    return with_missing_probes(checks, probes, deployed)


# --- clean-up ---------------------------------------------------------------------------------------------------------


def _clean(run: SmokeRun, masters: Iterable[str]) -> str:
    """Deletes the namespace. Returns what to do where it failed, else an empty text. A second Ctrl-C stops it."""
    failures = []
    for name in masters:
        script = render("smoke/clean.sh.j2", server=run.server(name), lock=run.lock, namespace=run.namespace)
        try:
            run.run_at_api(name, script, 120.0)
            return ""
        except InfraError as error:
            failures.append(f"{name}: {error.brief}")
    return (
        f"the namespace {run.namespace} could not be deleted ({'; '.join(failures)}): the next smoke test deletes it, "
        f"or kubectl delete namespace {run.namespace}"
    )
