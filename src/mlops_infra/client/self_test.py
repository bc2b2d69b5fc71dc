"""The checks of `mlops-infra smoke --ml`: what a user does on the first day, through the Python API."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from mlops_infra.client.api import Client, EndpointOptions, Options, Run
from mlops_infra.client.base.failures import explaining
from mlops_infra.client.base.gpu_types import SHARED, WHOLE, affinity_for_node
from mlops_infra.client.base.login import log_in
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.run_logins import GRANT_EXPIRES
from mlops_infra.client.runs.runs import own_jobs, run_of, stop
from mlops_infra.client.serving.endpoints import releases_under_way
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import Node
from mlops_infra.pod.common.program import GPU_QUERY
from mlops_infra.pod.common.web import RequestError, repeated, unavailable
from mlops_infra.pod.install.cuda import gpus_in, torch_for

NAME = "mlops-infra-smoke"
"""The name of the grant, the experiment and the endpoint."""
_STAND_IN = "Stand-in GPU"
_SECONDS, _SECONDS_WITH_TORCH, _SECONDS_FOR_INGRESS = 600, 1800, 30
_PROGRAMS = {
    "count.py": """\
from pathlib import Path

count = Path("count")
count.write_text(str(int(count.read_text()) + 1 if count.exists() else 1))
""",
    # PyTorch imports a module named `cuda`, so this file must not have that name.
    "gpu_check.py": """\
import torch

ones = torch.ones(1024, 1024, device="cuda")
assert (ones @ ones).eq(1024).all().item(), "the GPU has computed a wrong product"
print("PyTorch", torch.__version__, "with CUDA", torch.version.cuda, "on", torch.cuda.get_device_name())
""",
    # A package with no dependencies, which shows that pods reach the package index.
    "requirements.txt": "six\n",
}


class SkippedError(Exception):
    """A check cannot be made. The text says why."""


def gpu_option_for(node: Node) -> str:
    """Returns the value of --gpus that asks for one GPU of this node. Raises SkippedError or InfraError."""
    if node.is_cordoned:
        raise SkippedError(f"{node.name} is out of service")
    if not node.is_ready:
        raise InfraError(f"{node.name} is not Ready")
    for taint in node.spec.get("taints") or ():
        is_the_sites = taint["key"] != WHOLE and not taint["key"].startswith("node.kubernetes.io/")
        if is_the_sites and taint["effect"] != "PreferNoSchedule":
            raise SkippedError(f"the taint {taint['key']} keeps all runs of mlops off {node.name}")
    if int(node.allocatable.get(WHOLE, 0)):
        return "1"
    if int(node.allocatable.get(SHARED, 0)):
        return "shared:1"
    raise InfraError(f"{node.name} offers no GPU to Kubernetes")


def _login_failure(error: InfraError) -> InfraError:
    """Returns the error with a remedy for the administrator. Those of `mlops` send a user to that person."""
    remedy = "Check that this machine reaches the API and the names below `ingress.domain`: mlops-infra ml status"
    if "CERTIFICATE_VERIFY_FAILED" in error.details:
        remedy = "If your site has its own CA: SSL_CERT_FILE=CA-FILE mlops-infra smoke --ml"
    return InfraError(error.brief, details=error.details, remedy=remedy)


class SelfTest:
    """Each check returns what it has seen, or raises InfraError or SkippedError. `say` gets the reasons for waits."""

    def __init__(self, folder: Path, grant: Path, say: Callable[[str], None]) -> None:
        folder.mkdir()
        for name, text in _PROGRAMS.items():
            (folder / name).write_text(text, "utf-8")
        self._client, self._grant, self._say = Client(folder, say=self._pass_on), grant, say
        self._is_logged_in = False
        self._first: Run | None = None
        self._second: Run | None = None
        self.facts: list[str] = []
        """What the hosts and the runs are made of, for a bug report."""

    def log_in(self) -> str:
        try:
            with explaining():
                log_in(self._grant, "", None, lambda new: Session(new).verified())
        except InfraError as error:
            raise _login_failure(error) from None
        self._is_logged_in = True
        session, hosts = self._client.session, dict[str, list[str]]()
        for node in map(Node, session.items("nodes", namespace="")):
            info = defaultdict(lambda: "unknown", node.info)
            system = f"{info['osImage']}, {info['architecture']}, kernel {info['kernelVersion']}"
            for software in (system, f"kubelet {info['kubeletVersion']}, {info['containerRuntimeVersion']}"):
                hosts.setdefault(software, []).append(node.name)
        self.facts = [f"{' '.join(names)}: {software}" for software, names in sorted(hosts.items())]
        self.facts.append(f"image of runs: {session.settings.image}")
        self.facts.append(f"image of gateways: {session.settings.gateway_image}")
        return f"in the namespace {session.namespace}"

    def run(self) -> str:
        if not self._is_logged_in:
            raise SkippedError("it needs the login")
        self._first = self._count(expected="1")
        return f"run {self._first.id}"

    def resume(self) -> str:
        if not self._first:
            raise SkippedError("it needs the first run")
        self._second = self._count(expected="2", resume=self._first.id)
        return f"run {self._second.id}"

    def serve(self) -> str:
        if not self._second:
            raise SkippedError("it needs the resumed run")
        command = ["python", "-m", "http.server", "--bind", "127.0.0.1", "8000"]
        endpoint = EndpointOptions(name=NAME, port=8000, replicas=1)
        self._finish(self._client.serve(command, endpoint, resume=self._second.id))
        if (answer := self._call("/count")) != "2":
            raise InfraError(f"The endpoint has answered {answer[:200]!r}, and the run has written '2'")
        return "with a key, through the ingress"

    def compute_on(self, node: str) -> str:
        if not self._first:
            raise SkippedError("it needs the first run")
        found = self._client.session.api("GET", f"nodes/{node}", namespace="")
        if found is None:
            raise InfraError(f"{node} is not in the cluster", remedy="mlops-infra up")
        options = Options(gpus=gpu_option_for(Node(found)), experiment=NAME)
        answer = self._output_on(node, ["sh", "-c", GPU_QUERY], options, _SECONDS, marker=", ")
        gpus = gpus_in(answer)
        if not gpus:
            raise InfraError(f"nvidia-smi has named no GPU on {node}", details=answer, remedy="mlops-infra doctor")
        self.facts.append(f"{node}: {gpus[0].name}, driver {answer.partition(',')[0]}")
        if gpus[0].name.startswith(_STAND_IN):
            raise SkippedError("a run gets the lab's stand-in for a GPU, which cannot compute")
        options = replace(options, memory="4G", packages=[torch_for(gpus[0])])
        return self._output_on(node, ["python", "gpu_check.py"], options, _SECONDS_WITH_TORCH, marker=" with CUDA ")

    def clean_up(self) -> list[str]:
        """Removes the endpoint and stops the runs, also those of a test that was killed. Returns what has stayed.

        The runs stay in MLflow, with their logs.
        """
        if not self._is_logged_in:
            return []
        session, left = self._client.session, []
        try:
            # A first version that was rejected leaves no endpoint.
            if releases_under_way(session, NAME) or session.api("GET", f"deployments/serve-{NAME}"):
                self._client.remove(NAME)
        except InfraError as error:
            left.append(f"its endpoint ({error.brief}): the next test removes it, or `mlops stop {NAME}`.")
        try:
            for run in map(run_of, own_jobs(session)):
                if run.person == NAME and not run.has_ended:
                    # Nobody needs its last files.
                    stop(session, run)
        except InfraError as error:
            left.append(f"its runs ({error.brief}): the next test stops them, and `mlops ps --all` lists them.")
        return left

    def _pass_on(self, notice: str) -> None:
        # The test's own grant is short on purpose, and nobody has to renew it.
        if not notice.startswith(GRANT_EXPIRES):
            self._say(notice)

    def _count(self, expected: str, resume: str = "") -> Run:
        run = self._finish(self._client.run(["python", "count.py"], Options(experiment=NAME), resume=resume))
        counts = [path.read_text("utf-8") for path in self._client.pull(run).files if path.name == "count"]
        if counts != [expected]:
            raise InfraError(f"The run {run.id} should have kept the count {expected}, but has kept {counts}")
        return run

    @explaining()
    def _output_on(self, node: str, command: list[str], options: Options, seconds: int, *, marker: str) -> str:
        """Runs a command on this node, and returns its last line of output that has the marker."""
        submission = self._client.prepare_run(command, options, again="", resume="")
        submission.gpus = replace(submission.gpus, affinity=affinity_for_node(node))
        lines = self._log(self._finish(run_of(submission.start()), seconds))
        found = [line for line in lines if marker in line and not line.startswith("mlops:")]
        if not found:
            raise InfraError(f"The run on {node} has not named the GPU", details="\n".join(lines[-15:]))
        return found[-1]

    def _finish(self, run: Run, seconds: int = _SECONDS) -> Run:
        try:
            run = self._client.wait(run, timeout=seconds)
            problem = "has failed"
        except TimeoutError:
            run = self._client.get(run)
            problem = f"is still {run.state} after {seconds // 60} minutes"
        if run.state != "finished":
            details = "\n".join([run.reason, *self._log(run)[-15:]]).strip()
            raise InfraError(f"The {run.kind} {run.id} {problem}", details=details, remedy=run.remedy)
        return run

    def _log(self, run: Run) -> list[str]:
        return "".join(self._client.logs(run).values()).splitlines()

    def _call(self, path: str) -> str:
        url, like_mlflow = self._client.endpoint(NAME).url, self._client.session.tracking.server
        server = replace(like_mlflow, url=url, authorization=f"Bearer {self._client.key(NAME)}")

        def once() -> bytes:
            try:
                return server.get_once(path)
            except RequestError as error:
                # The ingress controller answers 404 until it has learned of a new endpoint.
                raise unavailable(error.message) from None

        try:
            return repeated(once, _SECONDS_FOR_INGRESS).decode(errors="replace")
        except RequestError as error:
            remedy = "Check that all names below `ingress.domain` lead to the load balancer: mlops-infra smoke"
            raise InfraError(f"{url}{path} cannot be called: {error}", remedy=remedy) from None
