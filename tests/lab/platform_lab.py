"""The lab of the reference platform, with functions for the tests."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Set
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import what_ran
from instances import free_instance, ssh_to

from mlops_infra.model.releases.data import releases
from mlops_infra.model.releases.upgrade_path import upgrade_path

__all__ = [
    "HOSTS",
    "INSTANCE",
    "STOPS",
    "UPGRADES",
    "WEBSITE",
    "PlatformLab",
    "assert_exchanges",
    "verbose_sshd",
    "wait_for",
    "website",
]

HOSTS = ("lb-1", "master-1", "master-2", "master-3", "worker-1", "worker-2", "worker-3")

STOPS = ("1.32.3", "1.34.3", releases().newest_platform, releases().kubernetes[releases().upgrade_to].last)
"""What is given to `--to`. conda-forge has the first two, so that the mirror gets them without compiling. The third is
the one that `init` writes, from which every new platform is upgraded."""
UPGRADES = (STOPS[0], *(version for start, stop in pairwise(STOPS) for version in upgrade_path(start, stop)))
"""The releases to which test_upgrade.py upgrades the platform, one after the other."""

INSTANCE = os.environ.get("MLOPS_INFRA_TEST_INSTANCE") or free_instance("p")
"""A separate instance, independent of other labs on this machine."""
WEBSITE = "shop.example.org"
MAIN = "from mlops_infra.cli.main import main; main()"


def wait_for(what: Callable[[], bool], timeout: float = 120, every: float = 0.5) -> None:
    """Waits until `what` is true; the test fails after `timeout` seconds."""
    end = time.monotonic() + timeout
    while not what():
        assert time.monotonic() < end, f"not within {timeout} s: {what}"
        time.sleep(every)


def assert_exchanges(run_and_count, expected):
    """Asserts how many SSH exchanges a command needs when no read fails. It runs the command up to ten times.

    A command repeats a failed read, and reads do fail on a healthy platform: each API server refuses its first list of
    a custom type, and a read can time out while pods start. An exchange that the command always needs is in every run.
    """
    counts = []
    for _ in range(10):
        counts.append(run_and_count())
        if counts[-1] == expected:
            return
        time.sleep(5)
    raise AssertionError(f"no run needed {expected} exchanges: {counts}")


@dataclass(frozen=True)
class PlatformLab:
    """Runs mlops-infra in a separate process for each call, with its own cluster.yaml and lab."""

    config: Path
    instance: str = INSTANCE

    @property
    def state(self) -> Path:
        return self.config.parent / ".mlops-infra" / "lab"

    @property
    def environment(self) -> dict[str, str]:
        named = {"MLOPS_INFRA_LAB_INSTANCE": self.instance, "MLOPS_INFRA_CONFIG": str(self.config)}
        inherited = {k: v for k, v in os.environ.items() if k != "PYTHONDONTWRITEBYTECODE"}
        return {**inherited, **named, "NO_COLOR": "1", "PYTHONFAULTHANDLER": "1"}

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        what_ran.instances.add(self.instance)
        # Tests started in the background ignore SIGINT, and child processes inherit that.
        return subprocess.Popen(
            ["env", "--default-signal=INT", sys.executable, "-c", MAIN, *arguments],
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, timeout: float = 600) -> subprocess.CompletedProcess[str]:
        if arguments[:2] in (("lab", "down"), ("lab", "reset")):
            what_ran.note(self.instance)
        child = self.start(*arguments)
        try:
            out, err = child.communicate(timeout=timeout)
        except subprocess.TimeoutExpired:
            # With PYTHONFAULTHANDLER the process prints the stack of each thread.
            child.send_signal(signal.SIGABRT)
            out, err = child.communicate()
            last = "\n".join(map(json.dumps, self.journal_of_newest_run()[-12:]))
            raise AssertionError(f"{arguments} took over {timeout} s\n{err[-6000:]}\n{last}\n{out[-1500:]}") from None
        finally:
            if child.poll() is None:
                # After a timeout, running commands must not affect the following tests.
                child.kill()
                child.communicate()
        return subprocess.CompletedProcess(arguments, child.returncode, out, err)

    def __call__(self, *arguments: str, rc: int = 0, timeout: float = 600) -> str:
        """Returns the output; asserts the exit code."""
        done = self.run(*arguments, timeout=timeout)
        assert done.returncode == rc, f"{arguments}: exit {done.returncode}\n{self._told(done)}"
        return done.stdout

    def _told(self, done: subprocess.CompletedProcess[str]) -> str:
        """The output with the errors first, because a long log is cut at its end."""
        told = []
        if done.stdout.startswith("{"):
            answer = json.loads(done.stdout)
            told += [json.dumps(r) for r in answer.get("results", ()) if r["outcome"] not in ("ok", "changed")]
            checks = (answer.get("smoke") or answer).get("checks", ())
            told += [json.dumps(one) for one in checks if one.get("result") == "failed"]
        return "\n".join([*told, done.stderr[-3000:], done.stdout[-1500:]])

    def json(self, *arguments: str, rc: int = 0, timeout: float = 600) -> dict[str, Any]:
        answer: dict[str, Any] = json.loads(self("--lab", "--json", *arguments, rc=rc, timeout=timeout))
        return answer

    def up(self, rc: int = 0) -> dict[str, Any]:
        # Longer than all timeouts of the command together, so that it reports the reason itself.
        return self.json("up", "--yes", "--allow-log-loss", rc=rc, timeout=1300)

    def watch(self, on: bool) -> None:
        """Enables or disables monitoring in cluster.yaml; run `up` afterwards."""
        text = self.config.read_text()
        words = {True: "monitoring:\n  enabled: true", False: "monitoring:\n  enabled: false"}
        changed = text.replace(words[not on], words[on])
        assert words[on] in changed, "the monitoring section of cluster.yaml has changed"
        self.config.write_text(changed)

    def on(self, host: str, script: str, *, check: bool = True) -> str:
        """Runs a script on a host as root, with the SSH key of the lab."""
        command = ssh_to(self.instance, host, script)
        child = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        assert not check or child.returncode == 0, f"{host}: {script}: exit {child.returncode}\n{child.stderr}"
        return child.stdout

    def kubectl(self, words: str, master: str = "master-1") -> str:
        return self.on(master, f"kubectl --kubeconfig /etc/kubernetes/admin.conf {words}")

    def nodes(self, master: str = "master-1") -> dict[str, bool]:
        """Whether each node is Ready, by name."""
        items = json.loads(self.kubectl("get nodes -o json", master))["items"]
        return {
            n["metadata"]["name"]: any(
                c["type"] == "Ready" and c["status"] == "True" for c in n["status"]["conditions"]
            )
            for n in items
        }

    def changes(self, plan: dict[str, Any]) -> dict[tuple[str, str], str]:
        """The reason of each change, by (host, resource or operation)."""
        said: dict[tuple[str, str], str] = {}
        for step in plan["steps"]:
            said |= {(step["host"], c["resource"]): c["reason"] for c in step["changes"]}
            said |= {(step["host"], o["id"]): o["reason"] for o in step["operations"]}
        return said

    def sessions(self, host: str) -> int:
        """The number of SSH channels in the log of sshd on a host (needs LogLevel VERBOSE)."""
        # --sync: on a busy machine the last line may not be in the journal yet.
        count = "journalctl --sync; journalctl -q -o cat --no-pager | grep -c '^Starting session:' || :"
        return int(self.on(host, count))

    def runs(self) -> set[Path]:
        """The directories of all runs."""
        return set((self.state / "runs").glob("*"))

    def journal_of_newest_run(self, before: Set[Path] = frozenset()) -> list[dict[str, Any]]:
        """Empty until a run that is not in `before` has written its first record."""
        runs = sorted(self.runs() - before)
        journal = runs[-1] / "journal.jsonl" if runs else None
        lines = journal.read_text().splitlines() if journal and journal.exists() else []
        return [json.loads(line) for line in lines if line.endswith("}")]

    def killed(self, *words: str, when: Callable[[list[dict[str, Any]]], bool], timeout: float = 900) -> None:
        """Starts a command, and kills it with SIGKILL at an event in its journal. The test fails if the command ends
        earlier."""
        before = self.runs()
        child = self.start("--lab", *words, "--yes")
        end = time.monotonic() + timeout
        try:
            while child.poll() is None:
                assert time.monotonic() < end, "the moment to kill never came"
                if when(self.journal_of_newest_run(before)):
                    child.send_signal(signal.SIGKILL)
                    return
                time.sleep(0.05)
        finally:
            child.kill()
            out, err = child.communicate()
        raise AssertionError(
            f"{words} ended with {child.returncode} before it could be killed\n{out[-4000:]}\n{err[-4000:]}"
        )


def website(*, replicas: int = 1, grace: int = 1) -> str:
    """Manifests of a website behind the Ingress WEBSITE. `grace`: seconds that its pods have to end."""
    return f"""\
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: {grace}
      containers:
        - name: web
          image: docker.io/library/python:3.13-slim
          command: [python3, -c, "import http.server as h; h.test(h.SimpleHTTPRequestHandler, port=8080)"]
          readinessProbe: {{httpGet: {{port: 8080, path: /}}, periodSeconds: 2}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: web}}
spec:
  ingressClassName: nginx
  rules:
    - host: {WEBSITE}
      http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}]}}"""


def verbose_sshd(lab: PlatformLab) -> None:
    """Configures sshd to log every channel, so that they can be counted."""
    for host in HOSTS:
        lab.on(host, "echo LogLevel VERBOSE > /etc/ssh/sshd_config.d/verbose.conf && systemctl reload ssh")
