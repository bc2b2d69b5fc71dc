"""Stand-ins for MLflow's artifacts and for the Kubernetes API, and a pod's real saving code on top of them."""

import json
import os
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

from mlops_infra.pod.common.contract import NO_SAVE_LIMIT
from mlops_infra.pod.common.notes import Origin
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.saving.results import Results
from mlops_infra.pod.saving.resume import restore_run, watch_after
from mlops_infra.pod.saving.save_loop import Saver
from mlops_infra.pod.saving.scan import Scanner
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import Snapshot
from mlops_infra.pod.snapshots.spool import UNSAVED, Spool

RUN = "a" * 32
ARTIFACTS = f"1/{RUN}/artifacts"
AWAY, FULL = RequestError("", 0, "connection refused"), RequestError("", 400, "The object store is full.")


class StandInStore(dict):
    """Stands in for `Tracking`: contents by path. `errors` has what the transfer of a path raises.

    `before` gets the method and the path of each request, and may raise.
    """

    files, end = Tracking.files, Tracking.end
    server = SimpleNamespace(url="")

    def __init__(self):
        self.errors, self.uploads, self.posted, self.runs, self.requests = {}, [], [], [], Counter()
        self.before = lambda method, path: None

    def _request(self, method, path):
        self.requests[method] += 1
        self.before(method, path)
        if path in self.errors:
            raise self.errors[path]

    def entries(self, folder):
        self._request("LIST", folder)
        found = {}
        for path, content in list(self.items()):
            if path.startswith(f"{folder}/"):
                name, slash, _ = path[len(folder) + 1 :].partition("/")
                found[name] = {"is_dir": True} if slash else {"file_size": len(content)}
        return found

    def upload(self, path, content):
        self._request("PUT", path)
        self.uploads.append(path)
        self[path] = content.read_bytes() if isinstance(content, Path) else content

    def download(self, path, to=None):
        self._request("GET", path)
        if path not in self:
            raise RequestError("", 404, "not found")
        if to:
            to.parent.mkdir(parents=True, exist_ok=True)
            to.write_bytes(self[path])
        return self[path]

    download_once = download

    def delete(self, path):
        self._request("DELETE", path)
        self.pop(path, None)

    def post(self, endpoint, **fields):
        self._request("POST", endpoint)
        self.posted.append((endpoint, fields))
        return {"runs": self.runs[::-1]}

    def fail(self, error, *methods):
        """Lets all requests, or those with these methods, raise an error; with None they work again."""

        def before(method, _):
            if error and method in (methods or [method]):
                raise error

        self.before = before


class StandInApi(dict):
    """Stands in for the ConfigMap of the notes."""

    def __call__(self, method, _, body=None):
        if method == "PATCH":
            self.update(body["data"])
            for key in [key for key in self if self[key] is None]:
                del self[key]
        return {"data": dict(self)}

    def notes(self):
        return [json.loads(text) for text in self.values()]


class Pod:
    """The real saving code of one pod in a folder of its own, with a clock that the test moves."""

    def __init__(self, folder, store, code=None, *, rank=0, size=1, earlier=None, artifacts=ARTIFACTS, **settings):
        self.top, self.cache, self.now, self.said, self.reported = folder / "code", folder / "cache", 0.0, [], []
        for name, content in {"outputs/": "", **(code or {})}.items():
            (self.top / os.path.dirname(name)).mkdir(parents=True, exist_ok=True)  # noqa: PTH120
            if not name.endswith("/"):
                (self.top / name).write_text(content)
        scanner = Scanner(self.top, "outputs", Ignored(settings.get("ignored", {})), settings.get("scratch", ()))
        sent = scanner.scan().versions
        self.restored = restore_run(store, artifacts, earlier, self.top, rank=rank, size=size)
        shown = {"id": "a1", "kind": "run", "person": "ada", "command": "", "nodes": size, "submitted": ""}
        place = {"run": RUN, "experiment_id": "1", "artifacts": artifacts, "logs": f"{artifacts}/logs/pod"}
        origin = Origin(**shown, **place, pod=folder.name, node="n1", rank=rank, generation=settings.get("born", 1))
        self.spool = Spool.create(self.cache / UNSAVED / folder.name, origin)
        self.watch = watch_after(self.restored, scanner, sent, lambda: self.now)
        empty = Snapshot(outputs=settings.get("saved", "outputs"))
        self.results = Results(self.watch, self.spool, store, empty, settings.get("limit", NO_SAVE_LIMIT))
        if self.restored.snapshots or self.restored.files:
            self.results.begin_with(self.restored.own)
        self.saver = Saver(
            self.watch, self.results, self.spool, store, say=self.said.append, report=self.reported.append
        )

    def write(self, files):
        for name, content in files.items():
            (path := self.top / name).parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, Path):
                path.symlink_to(content)
            else:
                path.write_bytes(content.encode() if isinstance(content, str) else content)

    def wait(self, seconds, step=1.0):
        end = self.now + seconds
        while True:
            self.watch.observe()
            self.saver.step()
            if self.now >= end:
                return
            self.now = min(self.now + step, end)

    def finish(self, ending=Ending.SUCCEEDED):
        return self.saver.finish(ending)

    def files(self):
        return contents(self.top)


def contents(top):
    """The files below a folder, with a link's target in place of its content."""
    found = {}
    for path in top.rglob("*"):
        if path.is_symlink():
            found[str(path.relative_to(top))] = path.readlink()
        elif path.is_file():
            found[str(path.relative_to(top))] = path.read_bytes().decode("latin-1")
    return found
