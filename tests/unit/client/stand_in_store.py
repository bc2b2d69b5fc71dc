"""Stand-ins for MLflow's artifacts and for the Kubernetes API, and a pod's real saving code on top of them."""

import json
import re
import time
from collections import Counter
from concurrent.futures import Executor, Future
from contextlib import suppress
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode

from mlops_infra.addons.ml.programs.server.saving_requests import TAG_ROUTE, UPDATE_ROUTE, is_for_saving, run_to_prove
from mlops_infra.pod.common.notes import obstacle
from mlops_infra.pod.common.open_files import accesses_in
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import Origin
from mlops_infra.pod.contract.recipe import NO_SAVE_LIMIT, Recipe
from mlops_infra.pod.saving.copying import Copier
from mlops_infra.pod.saving.last_snapshot import LastSnapshot, TakenOverError
from mlops_infra.pod.saving.left_spools import LeftSpools
from mlops_infra.pod.saving.peers import Peers
from mlops_infra.pod.saving.results import Project, Results
from mlops_infra.pod.saving.resume import (
    begin_saving,
    choose,
    code_after,
    keep_untaken,
    proposal,
    restore_run,
    take_over,
)
from mlops_infra.pod.saving.retention import settle
from mlops_infra.pod.saving.reuse import EarlierFolders
from mlops_infra.pod.saving.save_loop import Saver
from mlops_infra.pod.saving.scan import Scanner
from mlops_infra.pod.saving.tmp_paths import TmpPaths
from mlops_infra.pod.saving.uploader import Uploader
from mlops_infra.pod.saving.watch import Ending, Watch
from mlops_infra.pod.saving.withheld import fingerprints_of
from mlops_infra.pod.snapshots.generations import LAST_ROUND, attempt_of, generation_of
from mlops_infra.pod.snapshots.history import History
from mlops_infra.pod.snapshots.home import PROJECT, with_tilde
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.packs import Packer
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, Entry, Snapshot
from mlops_infra.pod.snapshots.spool import UNSAVED, Spool

RUN = "a" * 32
ARTIFACTS = f"1/{RUN}/artifacts"
AWAY, FULL = RequestError("", 0, "connection refused"), RequestError("", 400, "The object store is full.")


class StandInStore(dict):
    """Stands in for `Tracking`: contents by path. `errors` has what the transfer of a path raises.

    `before` gets the method and the path of each request, and may raise.
    """

    files, end = Tracking.files, Tracking.end

    def __init__(self):
        self.errors, self.uploads, self.posted, self.runs, self.requests = {}, [], [], [], Counter()
        self.before = lambda method, path: None
        self.server = SimpleNamespace(url="", call=self._room)
        self.capacity = self.quota = None

    @property
    def size(self):
        """The bytes of all packs."""
        return sum(len(content) for path, content in list(self.items()) if "/packs-" in path)

    def _room(self, method, route):
        self._request("ROOM", route)
        limits = {"in_store": self.capacity, "in_quota": self.quota}
        return {name: None if limit is None else limit - self.size for name, limit in limits.items()}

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
        if self.capacity is not None and "/packs-" in path and self.size + len(content) > self.capacity:
            raise FULL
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
        return [json.loads(text) for key, text in self.items() if not key.startswith("discard.")]


class AtOnce(Executor):
    def submit(self, work):
        future = Future()
        try:
            future.set_result(work())
        except (RequestError, OSError) as error:
            future.set_exception(error)
        return future


def fetchable_files(store, commit):
    """The content or the target of each path that `pull` gives of a snapshot."""
    found = {}
    for copy in commit.saved:
        for path, entry in copy.snapshot.entries.items():
            parts = (store[f"{copy.packs_folder}/{pack}"][start : start + size] for pack, start, size in entry.pieces)
            if entry.kind != FOLDER:
                found[with_tilde(path)] = entry.target or b"".join(parts).decode("latin-1")
    return found


def late_files(store):
    """The files of each late snapshot."""
    history = History(store, ARTIFACTS)
    history.list_again()
    return [fetchable_files(store, commit) for commit in history.late_commits().values()]


def keep(node, store, api=None):
    """One turn of the real node keeper on the node with this folder. Returns the notes' API."""
    api = StandInApi() if api is None else api
    (node / "runs").mkdir(exist_ok=True)
    proofs = []

    def connect(proof):
        proofs.append(proof)
        return store

    spools = LeftSpools(node / "runs", node / "cache", connect=connect, api=api, node="n1", pool=AtOnce(), say=print)
    before = store.before
    refused = []

    def check_login(method, path):
        if not _may_keeper_send(method, path, proofs):
            refused.append((method, path))
        before(method, path)

    store.before = check_login
    try:
        spools.save()
    finally:
        if store.before is check_login:
            store.before = before
        for task in spools._tasks.values():
            task.rescue.spool.close()
    assert not refused, "MLflow would refuse these requests of a node keeper"
    spools.clear()
    return api


def _may_keeper_send(method, path, proofs):
    """The proof of a `Pod` is the folder of its run's artifacts."""
    route = "/api/2.0/mlflow-artifacts/artifacts"
    if method == "POST":
        return f"/api/2.0/mlflow/{path}" in (UPDATE_ROUTE, TAG_ROUTE)
    if method == "LIST":
        request = ("GET", route, urlencode({"path": path}), b"")
    elif method == "ROOM":
        request = ("GET", path, "", b"")
    else:
        request = (method, f"{route}/{path}", "", b"")
    return is_for_saving(*request) and any(run_to_prove(*request) in proof for proof in proofs)


def own_accesses():
    """What the script of the program's container would say of this process."""
    texts = []
    for file in (Path("/proc/self/maps"), *Path("/proc/self/fdinfo").iterdir()):
        with suppress(OSError):
            texts.append(file.read_text())
    return accesses_in(re.sub(r"mnt_id:.*\n", "", "".join(texts)))


class Pod:
    """The real saving code of one pod, with a clock that the test moves.

    `folder` is that of its node, unless `node` names another. The copies of one attempt have the same `born`, and
    take snapshots before their end only if they share a `board`, which stands in for their annotations.
    """

    def __init__(self, folder, store, code=None, *, rank=0, size=1, earlier=None, artifacts=ARTIFACTS, **settings):
        self.node, self.store = settings.get("node", folder), store
        self.now, self.said, self.reported = 0.0, [], []
        shown = {"id": "a1", "person": "ada", "command": "", "nodes": size, "submitted": ""}
        shown["kind"] = settings.get("kind", "run")
        place = {"run": RUN, "experiment_id": "1", "artifacts": artifacts, "logs": f"{artifacts}/logs/pod"}
        generation = generation_of(1_800_000_000 + settings.get("born", 1), 0)
        origin = Origin(**shown, **place, pod=folder.name, node="n1", rank=rank, generation=generation)
        history = History(store, artifacts)
        if settings.get("takes_over"):
            take_over(history, origin)
        commits = settle(history)
        proposed = proposal(commits, history.names, origin)
        if size == 1:
            origin = replace(origin, generation=generation_of(proposed["attempt"], 0))
        self.spool = Spool(self.node / "runs" / folder.name, origin, artifacts)
        self.top = self.spool.place / PROJECT
        (self.top / "outputs").mkdir(parents=True)
        self.write({name: content for name, content in (code or {}).items() if not name.endswith("/")})
        ignored = settings.get("ignored", {})
        self.tmp = self.spool.place / "tmp"
        tmp = TmpPaths.of(Recipe(command=settings.get("command", []), env=settings.get("env", {})), {})
        scanner = Scanner(self.top, "outputs", Ignored(ignored), settings.get("scratch", ()), has_home=True, tmp=tmp)
        sent = scanner.scan().versions
        keep_untaken(history, rank, proposed["newest"])
        source = choose(store, commits, proposed["newest"], earlier)
        self.restored = restore_run(
            store, origin, source, earlier, self.top, take_local=EarlierFolders(self.spool).take
        )
        variables = settings.get("secrets", {})
        secrets = fingerprints_of(Recipe(command=[], secrets=list(variables)), variables)
        limit = settings.get("limit", NO_SAVE_LIMIT)
        scanner.tmp = tmp.with_restored(self.restored.files)
        code = code_after(self.restored, scanner, sent)
        project = Project(code, "outputs", ignored, limit, secrets, settings.get("unsent", {}), scanner.tmp)
        self.watch = Watch(scanner, project.code, lambda: self.now, own_accesses)
        uploader = Uploader(store, self.spool)
        copier = Copier(self.top, self.spool, uploader, secrets)
        self.results = Results(
            project, Snapshot(outputs=settings.get("saved", "outputs")), copier, uploader, self.spool
        )
        peers = None
        if size > 1:
            board = settings.get("board", {})
            others = [other for other in range(size) if other != rank]
            peers = Peers(
                lambda message: board.update({rank: message}),
                lambda: [board.get(other, {}) for other in others if board.get(other) != "succeeded"],
            )
        self.saver = Saver(self.watch, self.results, peers, say=self.said.append, report=self.reported.append)
        begin_saving(self.saver, self.restored, needs_first=False)

    def write(self, files):
        for name, content in files.items():
            (path := self.top / name).parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, Path):
                path.symlink_to(content)
            else:
                path.write_bytes(content.encode() if isinstance(content, str) else content)

    def wait(self, seconds, step=1.0):
        wait_together([self], seconds, step)

    def finish(self, ending=Ending.SUCCEEDED):
        """Stores the last snapshot, as a pod with few files does. Returns the obstacle."""
        try:
            last = LastSnapshot.after(self.saver, ending)
            self.saver.notices.name_lost(last.store())
        except RequestError as error:
            return obstacle(error)
        except TakenOverError:
            return "a later pod has taken over"
        self.saver.notices.name_withheld()
        self.saver.notices.name_leftovers(last.left_out)
        return ""

    def hand_over(self, ending=Ending.SUCCEEDED):
        """Ends as a pod with large files does."""
        LastSnapshot.after(self.saver, ending)
        if ending is Ending.SUCCEEDED:
            self.spool.end_file.write_text('["FINISHED", 0]')
        self.spool.close()

    def leave_spool_of_0_4(self, files, generation=None):
        """Ends as the agent of release 0.4 does without a store. Returns its spool, which has packs and their list."""
        origin = self.spool.origin
        last = generation or generation_of(attempt_of(origin.generation), LAST_ROUND)
        spool = Spool(self.node / "cache" / UNSAVED / origin.pod, replace(origin, generation=last), origin.artifacts)
        self.spool.delete()
        packer = Packer(spool.add_pack)
        for path, content in files.items():
            packer.add(path, BytesIO(content), len(content))
        packer.flush()
        entries = {path: Entry(FILE, 0o644, 0, packer.pieces[path]) for path in files}
        snapshot = Snapshot(entries, packer.sizes, outputs="outputs", time=time.time(), is_last=True)
        spool.list_file.write_bytes(snapshot.to_bytes())
        return spool

    def files(self):
        return contents(self.top)

    def home_files(self):
        """The files of the home folder, by paths that begin with `~/`."""
        found = contents(self.top.parent)
        return {f"~/{path}": content for path, content in found.items() if not path.startswith("code/")}


def wait_together(pods, seconds, step=1.0):
    end = pods[0].now + seconds
    while True:
        for pod in pods:
            pod.saver.notices.name_large_folders(pod.watch.observe())
            pod.saver.step()
        if pods[0].now >= end:
            return
        for pod in pods:
            pod.now = min(pod.now + step, end)


def contents(top):
    """The files below a folder, with a link's target in place of its content."""
    found = {}
    for path in top.rglob("*"):
        if path.is_symlink():
            found[str(path.relative_to(top))] = path.readlink()
        elif path.is_file():
            found[str(path.relative_to(top))] = path.read_bytes().decode("latin-1")
    return found
