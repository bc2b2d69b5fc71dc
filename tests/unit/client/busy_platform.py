"""Stand-ins for a platform on a team's working day, for the page of `mlops ui`."""

import asyncio
import json
import math
import random
import re
import time
from contextlib import asynccontextmanager, contextmanager
from dataclasses import asdict, replace
from datetime import UTC, datetime
from threading import Thread
from types import SimpleNamespace

from stand_in_platform import SETTINGS, VARIABLES, StandInKubernetes, StandInMlflow, StandInSession
from stored_runs import commit

from mlops_infra.client.base.login import NEW_GRANT, Login
from mlops_infra.client.base.session import ForbiddenError
from mlops_infra.client.page.app import create_app
from mlops_infra.client.page.server import listen, server_for
from mlops_infra.client.runs.runs import ENDPOINT_TAG
from mlops_infra.kube.cards import Card, Holder
from mlops_infra.pod.common.tracking import LOG_PART, log_name, tags_of
from mlops_infra.pod.contract.endpoints import ENDPOINT, PREVIOUS, SERVES
from mlops_infra.pod.contract.jobs import ID, PARENT_TAG, SCHEDULE, STARTS, WAITS
from mlops_infra.pod.contract.load import LOAD, GpuLoad, Load
from mlops_infra.pod.contract.names import ORDER, RESULT, SETTINGS_FILE, SETTINGS_MAP
from mlops_infra.pod.contract.order import Identity, Order, Result
from mlops_infra.pod.contract.programs_release import PROGRAMS, RELEASE
from mlops_infra.pod.contract.recipe import Recipe, Sweep
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.jobs.children import derived_id, record
from mlops_infra.pod.serving.switching import VERSION

TOKEN = "the-token"
GIB = 2**30
PEOPLE = ("ada", "bob", "cleo", "dmitri", "eve", "farid")
MARKUP = "<img src=x onerror=alert(1)><script>alert(2)</script>"
REFUSED = ForbiddenError("Your grant does not allow this", cause="The grant was revoked.", remedy=NEW_GRANT)
_LOOP = asyncio.new_event_loop()
Thread(target=_LOOP.run_forever, daemon=True).start()


def stamp(age):
    return f"{datetime.fromtimestamp(time.time() - age, UTC):%Y-%m-%dT%H:%M:%SZ}"


class KubernetesAtRest(StandInKubernetes):
    """Its objects stay as a test has written them."""

    def _control(self, name):
        pass


class SearchableMlflow(StandInMlflow):
    """Adds the filters, the order and the limit of a search, and the history of metrics."""

    def __init__(self):
        super().__init__()
        self.points = {}
        self.server.call = self._usage

    def _usage(self, method, route):
        self._request("GET", route)
        largest = [
            {"id": tags_of(run)["mlops.id"], "mlflow_run": run["info"]["run_id"], "name": run["info"]["run_name"]}
            | {"person": tags_of(run)["mlflow.user"], "deleted": False, "bytes": 90 * GIB // place}
            for place, run in enumerate(self.runs[-6:], 1)
        ]
        people = {person: 410 * GIB // place for place, person in enumerate(PEOPLE, 1)}
        sums = {"in_quota": 700 * GIB, "in_store": 5000 * GIB, "quota": 2048 * GIB, "bucket": 310 * GIB}
        return sums | {"artifacts": 1038 * GIB, "people": people, "largest_runs": largest}

    def get(self, endpoint, **query):
        if endpoint != "metrics/get-history":
            return super().get(endpoint, **query)
        self._request("GET", endpoint)
        points = self.points[query["run_id"], query["metric_key"]]
        start = int(query.get("page_token", 0))
        end = start + query["max_results"]
        return {"metrics": points[start:end], "next_page_token": str(end) if end < len(points) else ""}

    def post(self, endpoint, **fields):
        if not endpoint.endswith("/search"):
            return super().post(endpoint, **{"tags": [], **fields, "filter": "tags.`no` = 'search'"})
        self._request("POST", endpoint)
        if endpoint == "experiments/search":
            return {"experiments": [{"experiment_id": "1"}]}
        conditions = re.findall(r"(\S+) (=|<=|i?like) ('[^']*'|\d+)(?: and |$)", fields["filter"])
        assert " and ".join(map(" ".join, conditions)) == fields["filter"]
        found = [run for run in self.runs if all(_meets(run, *condition) for condition in conditions)]
        found.sort(key=lambda run: (-run["info"]["start_time"], run["info"]["run_id"]))
        return {"runs": found[: fields["max_results"]]}


def _meets(run, field, operator, value):
    if field == "attributes.start_time":
        return run["info"]["start_time"] <= int(value)
    found = tags_of(run).get(field.split("`")[1])
    if operator == "=":
        return found == value[1:-1]
    # As in PostgreSQL, a backslash takes the meaning from a wildcard.
    parts = re.findall(r"\\?.", value[1:-1])
    pattern = "".join({"%": ".*", "_": "."}.get(part, re.escape(part[-1])) for part in parts)
    return found is not None and re.fullmatch(f"(?is){pattern}", found)


class RoleSession(StandInSession):
    """A session with the role of `platform`, whose pods stream their logs."""

    def __init__(self, platform):
        login = Login("ada", "acme-ml", "apps", "2999-01-01T00:00:00+00:00", VARIABLES)
        super().__init__(login, platform.kubernetes, platform.mlflow)
        self._platform = platform

    def api(self, method, what, body=None, *, namespace=None, **query):
        role = self._platform.role
        if what == "selfsubjectaccessreviews":
            return {"status": {"allowed": role == "operator"}}
        if role == "revoked" or (role == "viewer" and method != "GET"):
            raise REFUSED
        return super().api(method, what, body, **query)

    def published(self, name):
        self.api("GET", f"configmaps/{name}")
        return json.loads(json.dumps(self._platform.boards[name]))

    def start(self, work):
        return asyncio.run_coroutine_threadsafe(work, _LOOP)

    @asynccontextmanager
    async def connect(self, pod, port):
        assert self._platform.role == "operator"
        log = self._platform.live_logs[pod]
        position = 0

        async def send(line):
            nonlocal position
            position = int(line)

        async def receive(timeout):
            nonlocal position
            async with asyncio.timeout(2):
                while position >= len(log):
                    await asyncio.sleep(0.02)
            part = bytes(log[position : position + 2**15])
            position += len(part)
            return part

        yield SimpleNamespace(send=send, receive=receive)


class BusyPlatform:
    """An empty platform. `fill` adds a day's work, and the other methods add one thing each."""

    def __init__(self):
        self.kubernetes = KubernetesAtRest()
        self.mlflow = SearchableMlflow()
        self.role = "operator"
        self.live_logs = {}
        self.board = {"time": time.time(), "cards": [], "queue": [], "guarantees": {}}
        self.boards = {"mlops-queue": self.board, "mlops-usage": {}}
        self.settings = replace(SETTINGS, has_queue=True)
        self._random = random.Random(1)
        self._put("configmaps", SETTINGS_MAP, data={SETTINGS_FILE: self.settings.to_json()})
        self.session = RoleSession(self)

    def _put(self, kind, name, labels=None, annotations=None, age=0, **parts):
        metadata = {"name": name, "namespace": "apps", "uid": name, "creationTimestamp": stamp(age)}
        metadata |= {"labels": labels or {}, "annotations": annotations or {}}
        self.kubernetes[f"{kind}/{name}"] = {"metadata": metadata, **parts}
        return self.kubernetes[f"{kind}/{name}"]

    def add_ended(self, command="python train.py", person="ada", age=3600, status="FINISHED", id_="", **fields):
        """Adds a run that only MLflow has, and returns its order."""
        tags = {"mlops.command": command, **fields.pop("tags", {})}
        recipe = Recipe(command=["true"], tags=tags, **fields)
        identity = Identity(id_ or derived_id(len(self.mlflow.runs)), person, experiment_id="1")
        identity = record(self.mlflow, recipe, identity)
        began = int(time.time() - age) * 1000
        took = self._random.randrange(age) * 500
        self.mlflow.runs[-1]["info"] |= {"start_time": began, "end_time": began + took, "status": status}
        self.mlflow[f"{identity.artifacts}/mlops.json"] = recipe.to_json().encode()
        return Order(recipe=recipe, identity=identity, cache_size=0)

    def add_job(self, command="python train.py", person="ada", age=600, *, waits="", result=None, **fields):
        """Adds a run with a Job. It is running, unless it waits or has a result."""
        order = self.add_ended(command, person, age, "RUNNING", **fields)
        job = objects.job(order, self.settings)
        job["metadata"] |= {"namespace": "apps", "uid": order.identity.id, "creationTimestamp": stamp(age)}
        job["spec"].pop("suspend", None)
        job["status"] = {"ready": int(not waits)}
        self.kubernetes[f"jobs/{order.job_name}"] = job
        if result:
            job["metadata"]["annotations"][RESULT] = result.to_json()
        elif waits:
            job["metadata"]["annotations"][WAITS] = waits
        if order.recipe.gpus and not result:
            entry = {"team": "vision", "person": person, "gpus": order.recipe.gpus, "job": order.identity.id}
            self.board["queue"].append(entry | {"state": "waiting" if waits else "guaranteed"})
        return order

    def add_pod(self, order, log=b"", node="gpu-1", load=0.9, idle=0):
        """Gives a run a pod that has stored its log so far. Returns the log, which grows with what is added to it."""
        gpus = tuple(GpuLoad("", load, int(70 * GIB * max(load, 0.2)), 80 * GIB) for _ in range(order.recipe.gpus))
        noted = Load(int(time.time()), gpus, 6.2, 23 * GIB, idle, 60 if idle else None)
        name = f"{order.job_name}-0-abcde"
        parts = {"spec": {"nodeName": node, "containers": []}, "status": {"phase": "Running"}}
        pod = self._put("pods", name, {ID: order.identity.id}, {LOAD: noted.to_json()}, 600, **parts)
        pod["metadata"]["ownerReferences"] = [{"kind": "Job", "name": order.job_name}]
        self.store_log(order, log, log_name(pod))
        self.live_logs[name] = bytearray(log)
        return self.live_logs[name]

    def store_log(self, order, log, name="2026-01-01T000000Z-run-0-abcde"):
        for number, start in enumerate(range(0, len(log), LOG_PART)):
            self.mlflow[f"{order.identity.artifacts}/logs/{name}/{number:06}.log"] = log[start : start + LOG_PART]

    def log_metric(self, order, key, values):
        began = int(time.time() - 3 * len(values)) * 1000
        points = [
            {"key": key, "step": step, "timestamp": began + 3000 * step, "value": value}
            for step, value in enumerate(values)
        ]
        self.mlflow.points[order.identity.run, key] = points
        self.mlflow.runs[int(order.identity.run, 16)]["data"].setdefault("metrics", []).append(points[-1])

    def add_sweep(self):
        """Adds a sweep of twelve: eight have ended, one runs, one waits, and two have not started."""
        values = [{"lr": lr, "depth": depth} for lr in ("0.1", "0.03", "1e-3", "3e-4") for depth in ("8", "16", "128")]
        command = "python train.py --lr {lr} --depth {depth}"
        sweep = self.add_job(
            command, "cleo", 5000, kind="sweep", name="lr-search", sweep=Sweep(values=values, at_most=2)
        )
        annotations = self.kubernetes[f"jobs/{sweep.job_name}"]["metadata"]["annotations"]
        annotations["mlops/progress"] = "8 of 12 have ended; 2 are active"
        for number, own in enumerate(values[:10]):
            about = {"id_": derived_id(sweep.identity.id, number), "tags": {PARENT_TAG: sweep.identity.id}, "gpus": 1}
            arguments = (command.format(**own), "cleo", 4900 - 400 * number)
            if number == 9:
                self.add_job(*arguments, waits="it waits for 1 GPU, and none is free", **about)
                continue
            trial = self.add_job(*arguments, **about) if number == 8 else self.add_ended(*arguments, **about)
            self.log_metric(trial, "loss", [self._random.uniform(0.2, 2) if number else "NaN"])
            self.log_metric(trial, "accuracy", [self._random.uniform(0.6, 0.95)])
        return sweep

    def add_endpoint(self, name, serves, ready, replicas):
        def template(number):
            labels = {ENDPOINT: name, VERSION: derived_id(name, number), "app.kubernetes.io/name": f"serve-{name}"}
            return {"metadata": {"labels": labels | {PROGRAMS: RELEASE}, "annotations": {SERVES: f"{serves}/{number}"}}}

        spec = {"template": template(7), "replicas": replicas}
        previous = {PREVIOUS: json.dumps(template(6))}
        self._put(
            "deployments", f"serve-{name}", {ENDPOINT: name}, previous, spec=spec, status={"readyReplicas": ready}
        )
        for number in range(replicas):
            status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(number < ready)}]}
            parts = {"spec": {"nodeName": "gpu-3", "containers": []}, "status": status}
            labels = template(7)["metadata"]["labels"]
            self._put("pods", f"serve-{name}-6d5f7c-{derived_id(number)[:5]}", labels, age=90_000, **parts)

    def add_schedule(self, name, every, result, *, is_paused=False):
        order = {"person": "bob", "tags": {"mlops.command": f"sh {name}.sh"}}
        template = {"metadata": {"labels": {PROGRAMS: RELEASE}, "annotations": {ORDER: json.dumps(order)}}}
        spec = {"schedule": every, "timeZone": "Europe/Berlin", "suspend": is_paused}
        self._put("cronjobs", name, {SCHEDULE: name}, spec=spec | {"jobTemplate": {"spec": {"template": template}}})
        annotations = {RESULT: result.to_json()} if result else {}
        return self._put(
            "jobs",
            f"start-{name}",
            {STARTS: name},
            annotations,
            30_000,
            spec={"template": {"spec": {}}},
            status={"ready": 1},
        )

    def add_release(self, endpoint, result, age=600):
        order = self.add_job("uvicorn app:app", age=age, kind="release", tags={ENDPOINT_TAG: endpoint}, result=result)
        self.kubernetes[f"jobs/{order.job_name}"]["metadata"]["labels"][ENDPOINT] = endpoint
        return order.identity.id

    def fill(self, ended=130):
        """Adds a day's work. `training` is a run of Ada's with a log, metrics and files."""
        for number in range(ended):
            command = (
                f"python train.py --config configs/{('vit_base', 'resnet50', 'asr')[number % 3]}.yaml --seed {number}"
            )
            status = self._random.choices(("FINISHED", "FAILED", "KILLED"), (7, 2, 1))[0]
            self.add_ended(command, PEOPLE[number % 6], 2500 * (ended - number), status, gpus=2 ** (number % 3))
        self._add_training()
        self.add_job(
            "python evaluate.py", "eve", 900, gpus=1, result=Result(137, "It ran out of memory.", "--memory 64G")
        )
        notebook = self.add_job("notebook", "bob", 30_000, kind="notebook", name="explore", gpus=1)
        self.add_pod(notebook, node="gpu-1", load=0, idle=7800)
        tuning = self.add_job("accelerate launch finetune.py --lora", "dmitri", 7000, name="qwen-lora", gpus=8)
        self.add_pod(tuning, node="gpu-2", load=0.71)
        self.add_job(
            "torchrun pretrain.py", "farid", 1500, gpus=8, waits="it waits for 8 GPUs on one node, and 2 are free"
        )
        self.sweep = self.add_sweep()
        self.board["queue"].append({"team": "speech", "person": "gita", "gpus": 4, "state": "waiting", "job": "theirs"})
        self.board["guarantees"] = {"vision": 12, "speech": 8}
        self._add_cards(notebook, tuning)
        self.add_endpoint("defects", "models:/defects", 2, 2)
        self.add_endpoint("ranking", "models:/ranking", 1, 2)
        self.add_schedule("nightly", "0 3 * * *", Result(0))
        self.add_schedule("refresh-index", "30 */6 * * *", Result(1, "The program has ended with 1."))
        self.add_schedule("weekly-report", "0 8 * * MON", Result(0), is_paused=True)
        hours = {f"vision/{name}": 1500 * 3600 / place for place, name in enumerate(PEOPLE, 1)}
        seconds = {name: [held, held, held * self._random.random()] for name, held in hours.items()}
        self.boards["mlops-usage"][stamp(0)[:10]] = seconds | {"speech/gita": [2_000_000, 0, 0]}
        return self

    def _add_training(self):
        command = "torchrun --nproc-per-node 4 train.py --config configs/vit_large.yaml --epochs 90"
        self.training = self.add_job(command, "ada", 20_000, name="vit-large", gpus=4)
        noise = self._random.gauss
        losses = [0.4 + 6 * math.exp(-step / 700) + noise(0, 0.06) for step in range(3000)]
        lines = (f"epoch {step // 100} step {step} loss {loss:.4f} lr 3.0e-04\n" for step, loss in enumerate(losses))
        self.training_log = self.add_pod(self.training, "".join(lines).encode(), load=0.96)
        self.log_metric(self.training, "loss", losses)
        self.log_metric(self.training, "accuracy", [0.82 - 0.8 * math.exp(-epoch / 6) for epoch in range(30)])
        self.log_metric(self.training, "lr", [1.5e-4 * (1 + math.cos(step / 1200)) for step in range(3000)])
        for key, level in {"gpu_0_utilization_percentage": 88, "gpu_0_memory_usage_megabytes": 68000}.items():
            self.log_metric(self.training, f"system/{key}", [level * noise(1, 0.03) for _ in range(500)])
        files = {f"checkpoints/epoch-{epoch}.pt": bytes([epoch]) * 300_000 for epoch in (10, 20, 30)}
        files |= {"report.html": MARKUP.encode(), "last.pt": "checkpoints/epoch-30.pt"}
        commit(self.mlflow, self.training.identity.artifacts, files)

    def _add_cards(self, notebook, tuning):
        def held(order):
            return [Holder("vision", order.identity.person, order.identity.id)]

        uses = {
            "gpu-1": [(0.96, held(self.training))] * 4 + [(0, held(notebook)), (0.64, []), (0, []), (0, [])],
            "gpu-2": [(0.71, held(tuning))] * 8,
            "gpu-3": [(0.22, [Holder("vision", "", "", "defects")]), (0.85, [Holder("speech", "gita", "a0a0a0a0")])],
        }
        for node, listed in uses.items():
            for index, (load, holders) in enumerate(listed):
                figures = (load, int(70 * GIB * load), 80 * GIB, holders, bool(load and not holders))
                self.board["cards"].append(asdict(Card(node, index, "NVIDIA-H100-80GB-HBM3", True, False, *figures)))

    def log_in(self, monkeypatch):
        """Makes the commands of `mlops` use this platform."""
        monkeypatch.setattr("mlops_infra.client.base.login.current", lambda: self.session.login)
        monkeypatch.setattr("mlops_infra.client.base.session.Session", lambda _: self.session)

    @contextmanager
    def served(self):
        """Serves the page in a thread, and yields its address with the token."""
        listener = listen(0)
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/#token={TOKEN}"
        server = server_for(create_app(self.session, TOKEN))
        Thread(target=server.run, args=([listener],), daemon=True).start()
        try:
            yield url
        finally:
            server.should_exit = True
