"""A platform in memory: stand-ins for the Kubernetes API, its controllers, the kubelet and MLflow's runs.

The client, the agent, the release and the shell script of the program's container are the real ones.
"""

import json
import os
import re
import subprocess
import sys
from base64 import b64encode
from collections import Counter
from copy import deepcopy
from itertools import count
from pathlib import Path
from types import SimpleNamespace

from stand_in_store import StandInStore

from mlops_infra.client.base.login import Login
from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.common.image_name import ImageName
from mlops_infra.pod import agent
from mlops_infra.pod.common.tracking import tags_of
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import ID, has_job_ended
from mlops_infra.pod.contract.names import INSIDE, NOTES_MAP, ORDER, SETTINGS_FILE, SETTINGS_MAP
from mlops_infra.pod.contract.order import Inside, Order
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.jobs.images import LOOKS_UP
from mlops_infra.pod.jobs.objects import manifest
from mlops_infra.pod.jobs.variables import texts_of
from mlops_infra.pod.node_cache import cache

SETTINGS = Settings(
    image="uv:1-python3.13",
    domain="ml.test",
    cache_size=2**30,
    variables={},
    gateway_image="haproxy",
    bucket="datasets",
)
VARIABLES = {
    "MLFLOW_TRACKING_URI": "https://mlflow.ml.test",
    "MLFLOW_TRACKING_USERNAME": "ada",
    "MLFLOW_TRACKING_PASSWORD": "the password",
}
CREATED = "2026-01-01T00:00:00Z"


def merge(target, patch):
    for key, value in patch.items():
        if value is None:
            target.pop(key, None)
        elif isinstance(value, dict):
            merge(target.setdefault(key, {}), value)
        else:
            target[key] = value


def is_selected(resource, selector):
    return all(_has_label(resource, part) for part in re.split(r",(?![^(]*\))", selector))


def _has_label(resource, selector):
    if "<" in selector:
        key, limit = selector.split("<")
        return int(resource["metadata"].get("labels", {}).get(key, limit)) < int(limit)
    key, _, values = re.fullmatch(r"([^= ]*)(=| in )?(.*)", selector).groups()
    value = resource["metadata"].get("labels", {}).get(key)
    return not key or (value in values.strip("()").split(",") if values else value is not None)


def _encode_strings(secret):
    for key, text in secret.get("stringData", {}).items():
        secret.setdefault("data", {})[key] = b64encode(text.encode()).decode()


class StandInInformer:
    """Lists the objects at each look, and never waits."""

    def __init__(self, api, path, keep, **selectors):
        self.current = lambda: [keep(item) for item in api("GET", path.rpartition("/")[2], **selectors)["items"]]

    def start(self):
        pass

    def stop(self):
        pass

    def wait(self, _seconds):
        return True


class StandInKubernetes(dict):
    """The objects of one namespace, by `KIND/NAME`. It is called like `pod.api.Api`.

    A Deployment gets its pod at once. It is ready, unless its program has the variable CRASH.
    """

    namespace = "apps"
    is_operator = True

    def __init__(self):
        self.server, self.requests = SimpleNamespace(url="https://kubernetes", retry_seconds=0), []
        self.before = lambda method, what: None
        self._pushes = Counter()

    def __call__(self, method, what, body=None, labelSelector="", fieldSelector="", dryRun="", **_):  # noqa: N803
        self.requests.append(f"{method} {what}")
        self.before(method, what)
        body = deepcopy(body)
        if what == "selfsubjectaccessreviews":
            return {"status": {"allowed": self.is_operator}}
        if method == "POST":
            return self._create(f"{what}/{body['metadata']['name']}", body, is_dry=bool(dryRun))
        if "/" not in what:
            names = [name for name in self if name.startswith(f"{what}/") and is_selected(self[name], labelSelector)]
            names = [name for name in names if fieldSelector != f"metadata.name!={name.partition('/')[2]}"]
            if fieldSelector.startswith("metadata.name="):
                names = [name for name in names if name.endswith(f"/{fieldSelector.partition('=')[2]}")]
            return {"items": [self._answer(method, name, body) for name in names]}
        return self._answer(method, what, body) if what in self else None

    def push(self, tag):
        """Makes a tag name a new image, and returns that with its digest. Every tag names one from the start."""
        self._pushes[tag] += 1
        return f"{tag}@sha256:{self._pushes[tag]:064}"

    def pull(self, image, policy):
        """Returns the status of a container with this image."""
        name = ImageName.of(image)
        digest = name.digest or f"sha256:{self._pushes[image]:064}"
        return {"imageID": f"{name.registry}/{name.repository}@{digest}", "state": {"terminated": {}}}

    def variables_of(self, container):
        """Returns the variables of a container's `env`, with the values that the kubelet takes from Secrets."""
        variables = {}
        for variable in container["env"]:
            if reference := variable.get("valueFrom", {}).get("secretKeyRef"):
                variables[variable["name"]] = texts_of(self[f"secrets/{reference['name']}"])[reference["key"]]
            elif "value" in variable:
                variables[variable["name"]] = variable["value"].replace("$$", "$")
        return variables

    def log(self, pod, container, **_):
        return b"the last words of the replica\n"

    def _create(self, name, body, *, is_dry):
        if name in self:
            raise RequestError("", 409, "already exists")
        body["metadata"] = {"annotations": {}, "creationTimestamp": CREATED, "uid": name} | body["metadata"]
        body["metadata"]["namespace"] = self.namespace
        body["metadata"]["resourceVersion"] = "1"
        body.setdefault("status", {})
        _encode_strings(body)
        if not is_dry:
            self[name] = body
            self._control(name)
        return deepcopy(body)

    def _answer(self, method, name, body):
        if method == "DELETE":
            self.pop(name.replace("deployments/", "pods/") if name.startswith("deployments/") else "", None)
            return self.pop(name)
        if method == "PATCH" and isinstance(body, list):
            for step in body:
                *parents, last = (part.replace("~1", "/") for part in step["path"].split("/")[1:])
                target = self[name]
                for parent in parents:
                    target = target[int(parent)] if isinstance(target, list) else target.get(parent)
                    if target is None:
                        raise RequestError("", 422, "the path is missing")
                if step["op"] == "remove":
                    del target[last]
                elif step["op"] != "test":
                    target[last] = step["value"]
                elif target.get(last) != step["value"]:
                    raise RequestError("", 422, "the test has failed")
        elif method == "PATCH":
            merge(self[name], body)
            if name.startswith("secrets/") and "stringData" in self[name]:
                merge(self[name]["stringData"], dict.fromkeys(body.get("data", ())))
            _encode_strings(self[name])
        self._control(name)
        return deepcopy(self[name])

    def _control(self, name):
        if LOOKS_UP in self[name]["metadata"].get("labels", {}) and not self[name]["status"]:
            (container,) = self[name]["spec"]["containers"]
            self[name]["status"] = {"containerStatuses": [self.pull(container["image"], container["imagePullPolicy"])]}
        if not name.startswith("deployments/"):
            return
        deployment = self[name]
        pod, replicas = deepcopy(deployment["spec"]["template"]), deployment["spec"]["replicas"]
        crashes = any(variable["name"] == "CRASH" for variable in pod["spec"]["containers"][0]["env"])
        state = {"terminated": {"exitCode": 3, "reason": "Error"}} if crashes else {"running": {}}
        pod["metadata"]["name"] = deployment["metadata"]["name"]
        pod["status"] = {
            "phase": "Running",
            "containerStatuses": [{"name": "program", "state": state, "lastState": {}}],
        }
        pod["status"]["conditions"] = [{"type": "Ready", "status": str(not crashes)}]
        self[f"pods/{pod['metadata']['name']}"] = pod
        ready = 0 if crashes else replicas
        deployment["metadata"]["generation"] = 1
        deployment["status"] = {"observedGeneration": 1, "replicas": replicas, "updatedReplicas": replicas}
        deployment["status"] |= {"availableReplicas": ready, "readyReplicas": ready}


class StandInMlflow(StandInStore):
    """The artifacts, and the runs of one experiment."""

    def __init__(self):
        super().__init__()
        self.server = SimpleNamespace(url=VARIABLES["MLFLOW_TRACKING_URI"], ca_file=None, retry_seconds=0)

    def log_in(self, variables):
        pass

    def log(self, folder, offset=0):
        yield b"".join(self[f"{folder}/{name}"] for name in sorted(self.entries(folder)))[offset:]

    def get(self, endpoint, **query):
        self._request("GET", endpoint)
        if endpoint == "runs/get":
            return {"run": self.runs[int(query["run_id"], 16)]}
        return {"experiment": {"experiment_id": "1", "lifecycle_stage": "active"}}

    def post(self, endpoint, **fields):
        self._request("POST", endpoint)
        if endpoint == "runs/create":
            id_ = f"{len(self.runs):032x}"
            info = {"run_id": id_, "artifact_uri": f"mlflow-artifacts:/1/{id_}/artifacts", "status": "RUNNING"}
            self.runs.append({"info": info | fields, "data": {"tags": fields["tags"]}})
            return {"run": self.runs[-1]}
        if endpoint == "runs/update":
            self.runs[int(fields["run_id"], 16)]["info"]["status"] = fields["status"]
        elif endpoint == "runs/log-batch":
            self.runs[int(fields["run_id"], 16)]["data"].setdefault("metrics", []).extend(fields["metrics"])
        elif endpoint == "runs/delete-tag":
            data = self.runs[int(fields["run_id"], 16)]["data"]
            data["tags"] = [tag for tag in data["tags"] if tag["key"] != fields["key"]]
        elif endpoint == "runs/set-tag":
            self.runs[int(fields["run_id"], 16)]["data"]["tags"].append(fields)
        wanted = dict(re.findall(r"tags.`(.*?)` = '(.*?)'", fields.get("filter", ""))).items()
        runs = [run for run in self.runs[::-1] if wanted <= tags_of(run).items()]
        return {"runs": runs, "experiments": [{"experiment_id": "1"}]}


class StandInSession(Session):
    def __init__(self, login, kubernetes, mlflow):
        self.login = login
        self.namespace, self.tracking, self.kubernetes = kubernetes.namespace, mlflow, kubernetes

    def api(self, method, what, body=None, *, namespace=None, **query):
        try:
            return self.kubernetes(method, what, body, **query)
        except RequestError as error:
            raise ExistsError(error.message) from None

    def rows(self, kind, labels):
        jobs = self.items(kind, labels)
        return [
            {"Name": job["metadata"]["name"], "Status": "Complete" if has_job_ended(job) else "Running"} for job in jobs
        ]

    def start(self, work):
        work.close()
        return SimpleNamespace(cancel=lambda: None)


class StandInPlatform:
    """One node with two GPUs, whose pods live below `folder`."""

    def __init__(self, folder, monkeypatch):
        self.kubernetes, self.mlflow = StandInKubernetes(), StandInMlflow()
        self._folder, self._monkeypatch, self._numbers = folder, monkeypatch, count(1)
        self.login = Login("ada", "test", "apps", "2999-01-01T00:00:00+00:00", VARIABLES)
        self.tell(SETTINGS.to_json())
        self.kubernetes("POST", "configmaps", manifest("ConfigMap", NOTES_MAP, data={}))
        room = {"cpu": "8", "memory": "32Gi", "pods": "100", "nvidia.com/gpu": "2"}
        status = {"allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
        self.kubernetes("POST", "nodes", manifest("Node", "worker", spec={}, status=status))

    def tell(self, settings):
        """Stores the text of the namespace's settings."""
        config_map = manifest("ConfigMap", SETTINGS_MAP, data={SETTINGS_FILE: settings})
        self.kubernetes[f"configmaps/{SETTINGS_MAP}"] = config_map

    def session(self):
        return StandInSession(self.login, self.kubernetes, self.mlflow)

    def run_pod(self, run, on_output=lambda agent, text: None):
        """Runs the next pod of a run's Job to its end, and returns the agent's exit code."""
        job, number = self.kubernetes[f"jobs/{run.job}"], next(self._numbers)
        name, pod = f"{run.job}-0-pod{number}", deepcopy(job["spec"]["template"])
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": run.job, "uid": job["metadata"]["uid"]}
        pod["metadata"] |= {"name": name, "namespace": "apps", "ownerReferences": [owner]}
        pod["metadata"]["creationTimestamp"] = f"2026-01-01T00:00:{number:02}Z"
        pod["status"] = {"phase": "Running"}
        self.kubernetes[f"pods/{name}"] = pod
        assert pod["metadata"]["labels"][ID] == run.id
        work = self._folder / "runs" / name / "work"
        with self._monkeypatch.context() as patch:
            self._enter_pod(patch, name, work)
            for key, value in texts_of(self.kubernetes.get(f"secrets/{run.job}", {})).items():
                if key.startswith("MLOPS_ENV_"):
                    patch.setenv(key, value)
            program = agent.Program(agent.CONTROL)
            self.agent = agent.Agent(Order.from_json(pod["metadata"]["annotations"][ORDER]), program)
            log = self.agent.log
            add = log.add
            patch.setattr(log, "add", lambda text: (add(text), on_output(self.agent, text)))
            self.containers = [
                _start(container, self.kubernetes.variables_of(container), work)
                for container in pod["spec"]["containers"][1:]
            ]
            code = self.agent.main()
            program.skip(code)
            for container in self.containers:
                container.wait(60)
            assert not program.started.is_set() or program.ended.wait(60)
            # In a pod these close with the agent's process.
            os.close(log._file)
            program._request = lambda _: None  # Its threads end with it too.
            os.close(program._alive)
        pod["status"]["phase"] = "Failed" if code else "Succeeded"
        return code

    def _enter_pod(self, patch, name, work):
        work.mkdir(parents=True)
        node_cache = self._folder / "cache"
        for module_name, module in list(sys.modules.items()):
            if not module_name.startswith("mlops_infra.pod."):
                continue
            for key, value in list(vars(module).items()):
                if isinstance(value, Path) and value.is_relative_to("/work"):
                    patch.setattr(module, key, work / value.relative_to("/work"))
            replaced = {"CACHE": node_cache, "SCRATCH": (work,), "RUNS_FOLDER": work.parents[1]}
            replaced |= {"Api": lambda *_, **__: self.kubernetes, "Tracking": lambda *_, **__: self.mlflow}
            replaced["Informer"] = StandInInformer
            for key in replaced.keys() & vars(module).keys():
                patch.setattr(module, key, replaced[key])
        patch.setattr(cache, "view_of", lambda pod: node_cache / "views" / pod)
        # These would take this process's signals, a fixed port, and a thread that never ends.
        patch.setattr(agent.signal, "signal", lambda *_: None)
        patch.setattr(agent.Log, "serve", lambda _: None)
        patch.setattr(agent, "watch_disk", lambda *_: None)
        for key, value in {"POD": name, "NAMESPACE": "apps", "NODE": "worker", "JOB_COMPLETION_INDEX": "0"}.items():
            patch.setenv(key, value)


def _start(container, env, work):
    """Starts a container's command as a process, with `work` in place of /work."""

    def as_the_kubelet_expands(text):
        return text.replace("$$", "$").replace("/work", str(work))

    variables = {name: value.replace("/work", str(work)) for name, value in env.items()}
    command = map(as_the_kubelet_expands, container["command"])
    return subprocess.Popen(list(command), env=variables | {"PATH": os.defpath}, stdin=subprocess.DEVNULL)


def stored_recipe(platform, run):
    return json.loads(platform.mlflow[f"{run.artifacts}/mlops.json"])


def enter(monkeypatch, outer, home, schedule=""):
    """Makes this process a new pod of a run."""
    about = {"team": "", "schedule": schedule, "mlflow_url": "https://mlflow.ml.test", "has_own_store": False}
    monkeypatch.setenv(INSIDE, Inside(id=outer.id, person="ada", artifacts=outer.artifacts, **about).to_json())
    monkeypatch.setenv("MLOPS_HOME", str(home))
