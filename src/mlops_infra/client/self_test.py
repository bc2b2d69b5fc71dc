"""The checks of `mlops-infra smoke --ml`: what a user does on the first day, through the Python API."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from mlops_infra.client.api import Client, EndpointOptions, Options, Run
from mlops_infra.client.failures import explaining
from mlops_infra.client.gpu_types import affinity_for_node
from mlops_infra.client.runs import run_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.web import RequestError, repeated, unavailable

NAME = "mlops-infra-smoke"
"""The name of the experiment and of the endpoint."""
_STAND_IN = "Stand-in GPU"
_SECONDS, _SECONDS_WITH_TORCH, _SECONDS_FOR_INGRESS = 600, 1800, 30
_PROGRAMS = {
    "count.py": """\
from pathlib import Path

count = Path("count")
count.write_text(str(int(count.read_text()) + 1 if count.exists() else 1))
""",
    "cuda.py": """\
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


class SelfTest:
    """Each check returns what it has seen, or raises InfraError or SkippedError."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        for name, text in _PROGRAMS.items():
            (folder / name).write_text(text, "utf-8")
        self._client = Client(folder)
        self._started: list[Run] = []
        self._first: Run | None = None
        self._second: Run | None = None
        self._has_endpoint = False

    def run(self) -> str:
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
        release = self._client.serve(command, endpoint, resume=self._second.id)
        self._has_endpoint = True
        self._finish(release)
        if (answer := self._call("/count")) != "2":
            raise InfraError(f"The endpoint has answered {answer[:200]!r}, and the run has written '2'")
        return "with a key, through the ingress"

    def compute_on(self, node: str) -> str:
        query = ["nvidia-smi", "--query-gpu=name,driver_version", "--format=csv,noheader,nounits"]
        gpu = self._output_on(node, query, Options(gpus=1, experiment=NAME), _SECONDS, marker=", ")
        if gpu.startswith(_STAND_IN):
            raise SkippedError("a run gets the lab's stand-in for a GPU, which cannot compute")
        options = Options(gpus=1, memory="4G", packages=["torch"], experiment=NAME)
        computed = self._output_on(node, ["python", "cuda.py"], options, _SECONDS_WITH_TORCH, marker=" with CUDA ")
        return f"{computed}; driver {gpu.rpartition(', ')[2]}"

    def clean_up(self) -> None:
        """Stops what still runs, and removes the endpoint. The runs stay in MLflow, with their logs."""
        for run in self._started:
            if not self._client.get(run).has_ended:
                self._client.stop(run)
        if self._has_endpoint and self._endpoint_exists():
            self._client.remove(NAME)

    @explaining()
    def _endpoint_exists(self) -> bool:
        """A first version that was rejected leaves no endpoint."""
        return self._client.session.api("GET", f"deployments/serve-{NAME}") is not None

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
            raise InfraError(f"{command[0]} has not named the GPU", details="\n".join(lines[-15:]))
        return found[-1]

    def _finish(self, run: Run, seconds: int = _SECONDS) -> Run:
        self._started.append(run)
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
