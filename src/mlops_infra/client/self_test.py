"""The checks of `mlops-infra smoke --ml`: what a user does on the first day, through the Python API."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from mlops_infra.client.api import Client, EndpointOptions, Options, Run
from mlops_infra.client.base.failures import explaining
from mlops_infra.client.base.login import log_in
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.run_logins import GRANT_EXPIRES
from mlops_infra.client.runs.runs import own_jobs, run_of, stop
from mlops_infra.client.serving.endpoints import releases_under_way
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import Node
from mlops_infra.pod.common.web import RequestError, repeated, unavailable

NAME = "mlops-infra-smoke"
"""The name of the grant, the experiment and the endpoint."""
_SECONDS_FOR_INGRESS = 30
_PROGRAMS = {
    "count.py": """\
from pathlib import Path

count = Path("count")
count.write_text(str(int(count.read_text()) + 1 if count.exists() else 1))
""",
    # A package with no dependencies, which shows that pods reach the package index.
    "requirements.txt": "six\n",
}


class SkippedError(Exception):
    """A check cannot be made. The text says why."""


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
        self.folder = folder
        self.client = Client(folder, say=self._pass_on)
        self._grant = grant
        self._say = say
        self._is_logged_in = False
        self._first: Run | None = None
        self._second: Run | None = None
        self.facts: list[str] = []
        """What the hosts and the runs are made of, for a bug report."""

    @property
    def has_run(self) -> bool:
        return self._first is not None

    def log_in(self) -> str:
        try:
            with explaining():
                log_in(self._grant, "", None, lambda new: Session(new).verified())
        except InfraError as error:
            raise _login_failure(error) from None
        self._is_logged_in = True
        session, hosts = self.client.session, dict[str, list[str]]()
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
        self.finish(self.client.serve(command, endpoint, resume=self._second.id))
        if (answer := self.call("/count")) != "2":
            raise InfraError(f"The endpoint has answered {answer[:200]!r}, and the run has written '2'")
        return "with a key, through the ingress"

    def remove_endpoint(self) -> None:
        session = self.client.session
        # A first version that was rejected leaves no endpoint.
        if releases_under_way(session, NAME) or session.api("GET", f"deployments/serve-{NAME}"):
            self.client.remove(NAME)

    def clean_up(self) -> list[str]:
        """Removes the endpoint and stops the runs, also those of a test that was killed. Returns what has stayed.

        The runs stay in MLflow, with their logs.
        """
        if not self._is_logged_in:
            return []
        session, left = self.client.session, []
        try:
            self.remove_endpoint()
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
        run = self.finish(self.client.run(["python", "count.py"], Options(experiment=NAME), resume=resume))
        counts = [path.read_text("utf-8") for path in self.client.pull(run).files if path.name == "count"]
        if counts != [expected]:
            raise InfraError(f"The run {run.id} should have kept the count {expected}, but has kept {counts}")
        return run

    def finish(self, run: Run, minutes: int = 10) -> Run:
        """Waits for a run, and raises InfraError unless it finishes in time."""
        try:
            run = self.client.wait(run, timeout=minutes * 60)
            problem = "has failed"
        except TimeoutError:
            run = self.client.get(run)
            problem = f"is still {run.state} after {minutes} minutes"
        if run.state == "finished":
            return run
        details = "\n".join([run.reason, *self.log(run)[-40:]]).strip()
        if run.gpus and run.kind == "run":
            # The next check needs them.
            stop(self.client.session, run)
        raise InfraError(f"The {run.kind} {run.id} {problem}", details=details, remedy=run.remedy)

    def log(self, run: Run) -> list[str]:
        return "".join(self.client.logs(run).values()).splitlines()

    def call(self, path: str, body: Json | None = None) -> str:
        """Returns the endpoint's answer to a GET, or to a POST of this body."""
        url, like_mlflow = self.client.endpoint(NAME).url, self.client.session.tracking.server
        server = replace(like_mlflow, url=url, authorization=f"Bearer {self.client.key(NAME)}")

        def once() -> bytes:
            try:
                if body is None:
                    return server.get_once(path)
                return server.request("POST", path, body, {}, timeout=120)
            except RequestError as error:
                # The ingress controller answers 404 until it has learned of a new endpoint.
                raise unavailable(error.message) from None

        try:
            return repeated(once, _SECONDS_FOR_INGRESS).decode(errors="replace")
        except RequestError as error:
            remedy = "Check that all names below `ingress.domain` lead to the load balancer: mlops-infra smoke"
            raise InfraError(f"{url}{path} cannot be called: {error}", remedy=remedy) from None
