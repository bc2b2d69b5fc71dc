"""The checks of `mlops-infra smoke --ml` that need GPUs. They take only free ones, and are skipped otherwise."""

from __future__ import annotations

import json
from dataclasses import replace
from decimal import Decimal

from mlops_infra.client.api import EndpointOptions, Options, Run
from mlops_infra.client.base.failures import explaining
from mlops_infra.client.base.gpu_types import SHARED, WHOLE, Used, affinity_for_node
from mlops_infra.client.base.gpus import read_board
from mlops_infra.client.base.session import ForbiddenError, Session
from mlops_infra.client.runs.runs import run_of, stop
from mlops_infra.client.self_test import NAME, SelfTest, SkippedError
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import InfraError
from mlops_infra.kube.fit import used_on_nodes
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.pod.common.program import GPU_QUERY
from mlops_infra.pod.contract.jobs import ID
from mlops_infra.pod.install.cuda import Gpu, gpus_in, torch_for

MODEL = "hf://HuggingFaceTB/SmolLM2-135M-Instruct"
_STAND_IN = "Stand-in GPU"
_OLDEST_FOR_TRITON = 70
_MINUTES = 10
_MINUTES_WITH_DOWNLOAD = 30
_MINUTES_FOR_VLLM = 45
_SECONDS_FOR_ROOM = 45
"""The queue's figures still count the test's previous run for a moment."""
_SECONDS_FOR_A_NODE = 120
_CPUS = 0.1
"""What a check reserves. It can use more, and one server with two cores has little left to reserve."""
_PASSED = "passed: "
# PyTorch imports a module named `cuda`, so this file must not have that name.
_FILE = "gpu_check.py"
PROGRAM = '''\
"""Makes one check of PyTorch. The arguments are its name, the device, and the number of processes."""

import os
import sys
from datetime import timedelta

import torch
import torch.distributed as dist
from torch.distributed.elastic.multiprocessing.errors import record
from torch.utils.data import DataLoader, TensorDataset


def multiply(device):
    ones = torch.ones(1024, 1024, device=device)
    assert (ones @ ones).eq(1024).all().item(), "the product is wrong"
    print(f"passed: PyTorch {torch.__version__} with CUDA {torch.version.cuda}")


def load(device):
    # Each batch has 64 MiB, which is more than the /dev/shm that a container gets by default can hold.
    rows = torch.arange(32.0).unsqueeze(1).expand(32, 2**21)
    loader = DataLoader(
        TensorDataset(rows), batch_size=8, num_workers=2, prefetch_factor=1, pin_memory=device == "cuda", timeout=120
    )
    loaded = []
    for (batch,) in loader:
        loaded += batch.to(device)[:, -1].tolist()
    assert loaded == list(range(32)), f"the workers have delivered {loaded}"
    print(f"passed: {len(loader)} batches from {loader.num_workers} workers")


def compile_function(device):
    def function(values):
        return (values.sin() * values).sum()

    values = torch.linspace(0, 1, 4096, device=device, requires_grad=True)
    torch.compile(function, fullgraph=True)(values).backward()
    torch.testing.assert_close(values.grad, values.sin() + values * values.cos())
    print("passed: forward and backward")


# With this, torchrun ends its output with the error of the first process that has failed.
@record
def all_reduce(device):
    backend = "gloo"
    if device == "cuda":
        backend = "nccl"
        torch.cuda.set_device(int(os.environ["LOCAL_RANK"]))
    dist.init_process_group(backend, timeout=timedelta(minutes=3))
    size = dist.get_world_size()
    assert size == int(sys.argv[3]), f"torchrun has started {size} processes instead of {sys.argv[3]}"
    # NCCL chooses its algorithm by the size of the message.
    for length in (1, 2**24):
        values = torch.full((length,), dist.get_rank() + 1.0, device=device)
        dist.all_reduce(values)
        assert values.eq(size * (size + 1) / 2).all().item(), "the sum is wrong"
    if dist.get_rank() == 0:
        print(f"passed: {backend} with a world size of {size}")
    dist.destroy_process_group()


if __name__ == "__main__":
    checks = {"multiply": multiply, "load": load, "compile": compile_function, "all-reduce": all_reduce}
    checks[sys.argv[1]](sys.argv[2])
'''


def gpu_resource_of(node: Node) -> str:
    """Returns the resource by which runs get the GPUs of this node. Raises SkippedError or InfraError."""
    if node.is_cordoned:
        raise SkippedError(f"{node.name} is out of service")
    if not node.is_ready:
        raise InfraError(f"{node.name} is not Ready")
    for taint in node.spec.get("taints") or ():
        is_the_sites = taint["key"] != WHOLE and not taint["key"].startswith("node.kubernetes.io/")
        if is_the_sites and taint["effect"] != "PreferNoSchedule":
            raise SkippedError(f"the taint {taint['key']} keeps all runs of mlops off {node.name}")
    for resource in (WHOLE, SHARED):
        if int(node.allocatable.get(resource, 0)):
            return resource
    raise InfraError(f"{node.name} offers no GPU to Kubernetes")


def _gpus_option(node: Node, count: int) -> str:
    if gpu_resource_of(node) == SHARED:
        return f"shared:{count}"
    return str(count)


def _used(session: Session) -> Used:
    """Returns what pods request on each node. Without a queue that may be unknown, but then nothing is preempted."""
    if session.settings.has_queue:
        board = read_board(session)
        if "used" not in board:
            raise InfraError("The queue has not published which GPUs are free", remedy="mlops-infra doctor")
        return dict(board["used"])
    try:
        return used_on_nodes(map(Object, session.items("pods", namespace="")))
    except ForbiddenError:
        return {}


def _shortage(node: Node, used: Used, gpus: int, gibibytes: int) -> str:
    """Returns what the node lacks for a pod of this size, or nothing."""

    def free(resource: str) -> Decimal:
        return quantity(node.allocatable.get(resource, 0)) - Decimal(used.get(node.name, {}).get(resource, 0))

    free_gpus = free(gpu_resource_of(node))
    if free_gpus < gpus:
        return f"{node.name} is busy: {int(free_gpus)} of its GPUs are free, and this needs {gpus}"
    # The pod's other container needs a little of both too.
    if free("cpu") < 2 * _CPUS or free("memory") < gibibytes * 2**30 + 2**27:
        return f"{node.name} does not have {2 * _CPUS} CPUs and {gibibytes} GiB of memory free"
    return ""


class GpuTest:
    """The checks on GPUs, which follow those of a SelfTest and end as those do."""

    def __init__(self, test: SelfTest) -> None:
        (test.folder / _FILE).write_text(PROGRAM, "utf-8")
        self._test = test
        self._client = test.client
        self._working: dict[str, Gpu] = {}
        """The oldest GPU of each node on which PyTorch has computed."""

    def compute_on(self, name: str) -> str:
        if not self._test.has_run:
            raise SkippedError("it needs the first run")
        node = self._node(name)
        lines = self._run_on(node, ["sh", "-c", GPU_QUERY], Options(), gibibytes=1)
        answer = "\n".join(lines)
        gpus = gpus_in(answer)
        if not gpus:
            details = "\n".join(lines[-15:])
            raise InfraError(f"nvidia-smi has named no GPU on {name}", details=details, remedy="mlops-infra doctor")
        gpu = gpus[0]
        driver = next(line for line in lines if gpus_in(line)).partition(",")[0]
        self._test.facts.append(f"{name}: {gpu.name}, driver {driver}")
        if gpu.name.startswith(_STAND_IN):
            raise SkippedError("a run gets the lab's stand-in for a GPU, which cannot compute")
        seen = self._check(node, gpu, ["python", _FILE, "multiply", "cuda"], minutes=_MINUTES_WITH_DOWNLOAD)
        self._working[name] = gpu
        return f"{seen} on {gpu.name}"

    def load_on(self, name: str) -> str:
        gpu = self._working_gpu(name)
        return self._check(self._node(name), gpu, ["python", _FILE, "load", "cuda"])

    def compile_on(self, name: str) -> str:
        gpu = self._working_gpu(name)
        if gpu.is_older_than(_OLDEST_FOR_TRITON):
            raise SkippedError(f"{gpu.text} is too old for torch.compile")
        return self._check(self._node(name), gpu, ["python", _FILE, "compile", "cuda"])

    def all_reduce_on(self, name: str) -> str:
        gpu = self._working_gpu(name)
        node = self._node(name)
        if gpu_resource_of(node) == SHARED:
            raise SkippedError(f"the GPUs of {name} are time-sliced, so a run cannot ask for each of them")
        count = int(node.allocatable[WHOLE])
        return self._check(node, gpu, ["torchrun", _FILE, "all-reduce", "cuda", str(count)], gpus=count)

    @explaining()
    def serve_on_vllm(self) -> str:
        node = self._node_for_vllm()
        self._test.remove_endpoint()
        endpoint = EndpointOptions(name=NAME, start_timeout=f"{_MINUTES_FOR_VLLM}m")
        options = Options(gpus=_gpus_option(node, 1), cpus=_CPUS)
        version = self._client.prepare_version(MODEL, endpoint, options, resume="")
        version.submission.gpus = replace(version.submission.gpus, affinity=affinity_for_node(node.name))
        # The release's own report of a version that does not start says more than a timeout here.
        self._test.finish(version.release(), minutes=_MINUTES_FOR_VLLM + _MINUTES)
        question = {"model": NAME, "messages": [{"role": "user", "content": "Say hello."}], "max_tokens": 16}
        answer = self._test.call("/v1/chat/completions", question)
        try:
            text = json.loads(answer)["choices"][0]["message"]["content"]
        except (ValueError, LookupError, TypeError):
            text = ""
        if not text:
            raise InfraError(f"vLLM on {node.name} has answered without any text", details=answer)
        return f"{self._client.session.settings.vllm_image} on {node.name} answers {text!r}"

    def _node_for_vllm(self) -> Node:
        """Returns the first node on which vLLM can run now. Raises SkippedError with the reason of each."""
        reasons = []
        for name, gpu in self._working.items():
            if not gpu.runs_cuda_13:
                reasons.append(f"vLLM needs driver 580 and compute capability 7.5, which {name} lacks")
                continue
            try:
                node = self._node(name)
                resource = gpu_resource_of(node)
                self._require_guarantee(resource)
                count = 1
                if resource == SHARED:
                    # vLLM takes nearly all memory of its GPU, which would end the runs that share it.
                    count = int(node.allocatable[SHARED])
                self._require_room(node, count, gibibytes=4)
                return node
            except SkippedError as reason:
                reasons.append(str(reason))
        raise SkippedError("; ".join(dict.fromkeys(reasons)) or "it needs a GPU on which PyTorch has computed")

    def _require_guarantee(self, resource: str) -> None:
        """Raises SkippedError if an endpoint would be refused, or would take the guarantee of a run or another one."""
        session = self._client.session
        quota = session.api("GET", "resourcequotas/guaranteed-gpus")
        key = f"requests.{resource}"
        if not quota or key not in quota["status"].get("used", {}):
            return
        taken = quantity(quota["status"]["used"][key])
        for entry in read_board(session).get("queue", ()):
            if entry["team"] == session.namespace and entry["state"] == "guaranteed":
                taken += entry["gpus"]
        if taken >= quantity(quota["status"]["hard"][key]):
            raise SkippedError(f"the team {session.namespace} has no guaranteed GPU left for an endpoint")

    def _require_room(self, node: Node, gpus: int, gibibytes: int) -> None:
        """Raises SkippedError unless a pod can start at once. One that waits can get others' runs stopped."""
        shortage = ""
        for _ in attempts(_SECONDS_FOR_ROOM, 3):
            shortage = _shortage(node, _used(self._client.session), gpus, gibibytes)
            if not shortage:
                return
        raise SkippedError(shortage)

    def _require_node(self, run: Run) -> None:
        """Stops a run and raises SkippedError if it gets no node, as when a user's run was faster."""
        session = self._client.session
        for _ in attempts(_SECONDS_FOR_A_NODE, 1):
            if any(pod["spec"].get("nodeName") for pod in session.items("pods", f"{ID}={run.id}")):
                return
            run = self._client.get(run)
            if run.has_ended:
                return
        stop(session, run)
        raise SkippedError(f"its run got no node within {_SECONDS_FOR_A_NODE} s: {run.reason}")

    def _working_gpu(self, name: str) -> Gpu:
        if name not in self._working:
            raise SkippedError(f"PyTorch has not computed on {name}")
        return self._working[name]

    def _node(self, name: str) -> Node:
        node = self._client.session.api("GET", f"nodes/{name}", namespace="")
        if node is None:
            raise InfraError(f"{name} is not in the cluster", remedy="mlops-infra up")
        return Node(node)

    def _check(self, node: Node, gpu: Gpu, command: list[str], *, gpus: int = 1, minutes: int = _MINUTES) -> str:
        """Runs a check of the program, and returns what that has seen."""
        # PyTorch would start a compiler's process for each core, and exceed the run's memory.
        variables = {"NCCL_DEBUG": "WARN", "TORCHINDUCTOR_COMPILE_THREADS": "1"}
        options = Options(packages=[torch_for(gpu)], env=variables)
        lines = self._run_on(node, command, options, gpus=gpus, gibibytes=2 + 2 * gpus, minutes=minutes)
        for line in lines:
            if _PASSED in line:
                return line.partition(_PASSED)[2]
        raise InfraError(f"The run on {node.name} has not printed its result", details="\n".join(lines[-15:]))

    @explaining()
    def _run_on(
        self,
        node: Node,
        command: list[str],
        options: Options,
        *,
        gibibytes: int,
        gpus: int = 1,
        minutes: int = _MINUTES,
    ) -> list[str]:
        """Runs a command on this node, and returns the lines of its log."""
        self._require_room(node, gpus, gibibytes)
        # The time limit frees the GPUs even if this test is killed.
        options = replace(options, gpus=_gpus_option(node, gpus), memory=f"{gibibytes}G", time=f"{minutes}m")
        options = replace(options, cpus=_CPUS, experiment=NAME)
        if self._client.session.settings.has_queue:
            options = replace(options, priority="low")
        submission = self._client.prepare_run(command, options, again="", resume="")
        submission.gpus = replace(submission.gpus, affinity=affinity_for_node(node.name))
        run = run_of(submission.start())
        self._require_node(run)
        return self._test.log(self._test.finish(run, minutes))
