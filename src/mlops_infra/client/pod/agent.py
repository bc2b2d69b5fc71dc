"""The container beside a run's program: it prepares code and environment, and keeps the log and the outputs.

The program has a container of its own, so that this one outlives it when it runs out of memory.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import sys
import tarfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread

from . import cache, environment
from .data import DataSets
from .environment import CODE, CONTROL, DRIVER, SITE, WORK
from .idle import IdleWatch
from .job import (
    DISK_REMEDY,
    MEMORY_REMEDY,
    RESULT,
    Job,
    RunError,
    StoppedError,
    conditions,
    is_leaving,
    state_of,
)
from .log import Log
from .outputs import Outputs
from .release import Release
from .source import Source
from .tracking import EXIT_CODE, Tracking, log_name, tags_of
from .web import Json, RequestError

_SAVED_EVERY = 15
_SYMPTOMS = {
    b"No space left on device": ("The disk, or /dev/shm, is full.", DISK_REMEDY),
    b"CUDA out of memory": ("The GPU ran out of memory.", "Use smaller batches, or a smaller model."),
    b"ModuleNotFoundError": ("A module is missing.", "Add its package to the project's dependencies, or use --with."),
}


class Agent:
    def __init__(self, run: Json) -> None:
        CONTROL.mkdir()
        self.run, self.job, self.log = run, Job(run), Log(CONTROL / "log")
        self.tracking = Tracking(os.environ, patience=300)
        self.outputs: Outputs | None = None
        self.logs, self.view = "", cache.view_of(self.job.pod_name)
        self.pruning = Thread(target=cache.prune, args=(run["cache_size"],), daemon=True)
        signal.signal(signal.SIGTERM, lambda *_: self.job.stopping.set())
        signal.signal(signal.SIGIO, signal.SIG_IGN)
        Thread(target=self.log.serve, daemon=True).start()

    def main(self) -> int:
        code, problem = 1, ("", "")
        try:
            self.logs = f"{self.run['artifacts']}/logs/{log_name(self.job.pods()[self.job.pod_name])}"
            self.job.wait_for_predecessors()
            code = self.work()
            problem = self.diagnosis(code)
        except StoppedError:
            pass
        except RunError as error:
            problem = (error.args[0], error.args[1])
        except RequestError as error:
            problem = (f"A request has failed: {error}", "Try again.")
        except Exception as error:
            self.log.say(traceback.format_exc())
            problem = (f"The run could not be prepared: {error}", DISK_REMEDY * ("No space" in str(error)))
        return self.finish(code, *problem)

    def work(self) -> int:
        run = self.run
        with ThreadPoolExecutor() as pool:
            unpacked = pool.submit(self.unpack)
            record = pool.submit(self.tracking.get, "runs/get", run_id=run["run"])
            stored = self.tracking.entries(run["artifacts"])
            unpacked.result()
        # The last pod was evicted while it saved, or a backup has brought the Job back.
        if code := tags_of(record.result()["run"]).get(EXIT_CODE):
            return int(code)
        prefix = self.install(is_resolved="requirements.lock" in stored) if run["needs"] else None
        self.provide_data()
        self.pruning.start()
        if run["kind"] == "release":
            Release(run, self.job, self.tracking, self.log).roll_out()
            return 0
        outputs = Outputs(self.tracking, f"{run['artifacts']}/outputs", CODE / run["saved"])
        if count := outputs.restore(is_stored="outputs" in stored):
            self.log.say(f"started again on {os.environ['NODE']}, with the saved files ({count})")
        self.outputs = outputs
        return self.supervise(self.start_script(prefix, self.job.meet_peers(), is_new="logs" not in stored))

    def unpack(self) -> None:
        (CODE / self.run["folder"]).mkdir(parents=True)
        if model := self.run.get("model"):
            for name in self.tracking.files(model):
                self.tracking.download(f"{model}/{name}", CODE / name)
            return
        self.tracking.download(self.run["code"], archive := CONTROL / "code.tar.gz")
        with tarfile.open(archive) as files:
            files.extractall(CODE, filter="data")
        archive.unlink()

    def install(self, *, is_resolved: bool) -> Path:
        run, lock = self.run, f"{self.run['artifacts']}/requirements.lock"
        folder = CODE / run["needs"]["folder"]
        locked = self.tracking.download(lock).decode() if is_resolved else environment.resolve(run["needs"], CODE)
        if not is_resolved:
            self.tracking.upload(lock, locked.encode())
        for seconds in self.job.every(0.1) if run["gpus"] and run["kind"] != "release" else ():
            if (report := DRIVER.read_text("utf-8") if DRIVER.exists() else "") or seconds > 30:
                environment.check_driver(locked, report)
                break

        def install(prefix: Path, *options: str) -> None:
            if count := locked.count("=="):
                self.log.say(f"installing the packages ({count}) on {os.environ['NODE']}")
            environment.install(locked, prefix, folder, options)

        if run["kind"] == "release":
            install(prefix := WORK / "environment", "--link-mode=copy")
        else:
            # In a notebook people install more packages, so its environment is its own.
            key = sys.version + environment.shared_part(locked) + run["id"] * (run["kind"] == "notebook")
            prefix = cache.environment_for(key, install, say=self.log.say)
        environment.install_local(locked, prefix, folder)
        return prefix

    def provide_data(self) -> None:
        sets = DataSets(self.run["cache_size"], self.log.say, self.job.stopping)
        for number, url in enumerate(self.run["data"].values()):
            sets.provide(Source(url, os.environ, patience=300), self.view / str(number))

    def start_script(self, prefix: Path | None, first: str, *, is_new: bool) -> str:
        """What the program's container reads before it starts the program."""
        group = {"MASTER_ADDR": first, "MASTER_PORT": 29500, "NODE_RANK": self.job.rank, "NNODES": self.job.size}
        values = {"PET_NPROC_PER_NODE": self.run["gpus"] or 1, **{f"PET_{key}": group[key] for key in group}}
        if self.job.size > 1:
            values |= {**group, "RANK": self.job.rank, "WORLD_SIZE": self.job.size, "LOCAL_RANK": 0}
        # MLflow would fail a second process that logs another value for a parameter.
        if self.run["is_continued"] and is_new and self.job.rank == "0":
            values["MLFLOW_RUN_ID"] = self.run["run"]
        lines = [f"cd {shlex.quote(str(CODE / self.run['folder']))}", "umask 002"]
        if prefix:
            values |= {"VIRTUAL_ENV": prefix, "UV_PROJECT_ENVIRONMENT": prefix, "UV_NO_SYNC": 1}
            lines.append(f'export PATH="{SITE}/bin:{prefix}/bin:$PATH"')
        own = {name: value for name, value in values.items() if name not in self.run["env"]}
        return "\n".join([*lines, *(f"export {name}={shlex.quote(str(value))}" for name, value in own.items())])

    def supervise(self, script: str) -> int:
        """Starts the program, saves what it writes, and returns its exit code."""
        started, ended = Event(), Event()

        def copy_output() -> None:
            with (CONTROL / "output").open("rb", buffering=0) as pipe:
                started.set()
                while text := pipe.read(2**16):
                    self.log.add(text)
            if self.outputs and _exit_code():
                self.outputs.broken_off = time.time()
            ended.set()

        os.mkfifo(CONTROL / "output")
        Thread(target=copy_output, daemon=True).start()
        _let_start(script)
        while not started.wait(2):
            if self.job.stopping.is_set():
                raise StoppedError
            if (state := self.program_state()) and not started.is_set():
                raise RunError(f"The image did not start: {state.get('message')}", "It needs `sh` and `sleep`.")
        idle = IdleWatch(self.run["idle"], CODE, self.log) if self.run["kind"] == "notebook" else None
        refused: set[tuple[str, str]] = set()
        while not ended.wait(_SAVED_EVERY):
            with suppress(RequestError):
                self.job.leave_with_peers()
            if idle:
                idle.check()
            try:
                for name, why in self.save().items() - refused:
                    self.log.say(f"{name} is not saved: {why}")
                    refused.add((name, why))
            except RequestError as error:
                self.log.say(f"the outputs are not saved yet: {error}")
        return _exit_code()

    def program_state(self) -> Json:
        """What the kubelet reports about the program's container once it has ended."""
        pod = self.job.pods().get(self.job.pod_name)
        return state_of(pod, "program").get("terminated", {}) if pod else {}

    def diagnosis(self, code: int) -> tuple[str, str]:
        if not code or self.job.stopping.is_set():
            return "", ""
        for _ in range(15 if code == 128 + signal.SIGKILL else 0):
            if state := self.program_state():
                if state.get("reason") == "OOMKilled":
                    return f"It ran out of memory ({self.run['memory'] or 'that of its node'}).", MEMORY_REMEDY
                break
            time.sleep(1)
        return next((said for text, said in _SYMPTOMS.items() if text in self.log.tail), ("", ""))

    def save(self, *, is_last: bool = False) -> dict[str, str]:
        """Returns the files that cannot be stored."""
        try:
            return self.outputs.save(is_last=is_last) if self.outputs and not self.job.is_replaced() else {}
        finally:
            self.log.save(self.tracking, self.logs)

    def finish(self, code: int, problem: str, remedy: str) -> int:
        """Saves everything, and reports the result unless another pod goes on."""
        job = self.job
        if problem and not job.stopping.is_set():
            self.log.say(problem)
        self.tracking.server.patience = 3600
        try:
            lost = "; ".join(f"{name!r}: {why}" for name, why in self.save(is_last=True).items())
        except Exception as error:
            lost = str(error)
        # If it gave up while the API is away, the Job would run the program again.
        job.server.patience = float("inf")
        if code:
            job.leave_with_peers()
        pod, now = job.pods().get(job.pod_name), job.api("GET", f"jobs/{job.name}")
        is_complete = not (code or lost or (CONTROL / "stopped").exists()) and job.size == 1
        is_stopped = not is_complete and (job.stopping.is_set() or pod is None or is_leaving(pod))
        self.tracking.server.patience = 60
        if lost and not problem:
            code, problem, remedy = code or 1, f"Not all outputs were saved: {lost[:2000]}", ""
        with suppress(RequestError):
            if now is None:
                self.tracking.end(self.run["run"], "KILLED")
            elif "FailureTarget" in conditions(now) or (code and not is_stopped):
                self.tracking.end(self.run["run"], "FAILED")
            elif not is_stopped and job.rank == "0" and RESULT not in now["metadata"]["annotations"]:
                self.tracking.end(self.run["run"], "FINISHED")
        if is_stopped:
            return 128 + signal.SIGTERM
        if now and RESULT not in now["metadata"]["annotations"] and (code or job.size == 1):
            job.report(code, problem, remedy)
            with suppress(RequestError):
                self.tracking.post("runs/set-tag", run_id=self.run["run"], key=EXIT_CODE, value=str(code))
        if self.pruning.is_alive():
            self.pruning.join(60)
        return code


def _exit_code() -> int:
    with suppress(OSError, ValueError):
        return int((CONTROL / "exit").read_text("ascii"))
    return 128 + signal.SIGKILL


def _let_start(script: str) -> None:
    (CONTROL / "next").write_text(script, "utf-8")
    (CONTROL / "next").replace(CONTROL / "start")


if __name__ == "__main__":
    try:
        sys.exit(Agent(json.loads(Path("/etc/mlops/run/run.json").read_text("utf-8"))).main())
    finally:
        if not (CONTROL / "start").exists():
            _let_start("exit 1")
