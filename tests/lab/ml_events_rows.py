"""The work that test_ml_events.py keeps alive, and the checks of its cells. A check raises AssertionError."""

import json
import shlex
from collections import Counter
from pathlib import Path
from tempfile import mkdtemp

from ml_events_table import ANSWERS, DEGRADES, RESTARTS

from mlops_infra.kube.pod import Pod
from mlops_infra.pod.common.environment import CODE, CONTROL
from mlops_infra.pod.contract.jobs import ID, RANK, exit_code_of


class Row:
    """`selector` finds its `size` pods."""

    def __init__(self, member, selector, size=1):
        self.member = member
        self.lab = member.lab
        self.selector = selector
        self.size = size
        self.before = set()

    def items(self, kind, selector):
        return json.loads(self.lab.kubectl(f"-n apps get {kind} -l {selector} -o json"))["items"]

    def ready_pods(self, selector):
        pods = [pod for pod in map(Pod, self.items("pods", selector)) if not pod.has_ended and not pod.is_terminating]
        states = {pod.name: "ready" if pod.is_ready else pod.why_not_ready for pod in pods}
        assert Counter(states.values()) == {"ready": self.size}, f"{selector} should have {self.size} ready: {states}"
        return pods

    def pods(self):
        return self.ready_pods(self.selector)

    def remember_pods(self):
        self.before = {pod.name for pod in self.pods()}

    def logs(self):
        return self.lab.kubectl(f"-n apps logs -l {self.selector} --all-containers --prefix --tail=8 2>&1 || :")


class Run(Row):
    """The test writes the files for its program, and each has its own name as its content."""

    works = f"test -p {CONTROL}/output"

    def __init__(self, member, id_, size=1):
        super().__init__(member, f"{ID}={id_}", size)
        self.id = id_
        self.files = set()

    def shell(self, script):
        """Runs a script beside each of its programs, and returns what they print."""
        printed = []
        for pod in self.ready_pods(f"{ID}={self.id}"):
            whole = shlex.quote(f"{self.works}; cd {CODE}; rank={pod.annotations[RANK]}; {script}")
            printed.append(self.lab.kubectl(f"-n apps exec {pod.name} -c program -- sh -ec {whole}"))
        return printed

    def write(self):
        name = f"note-{len(self.files)}"
        self.shell(f"mkdir -p outputs; echo {name}-$rank >outputs/{name}-$rank")
        self.files |= {f"{name}-{rank}" for rank in range(self.size)}

    def check_saved(self):
        folder = Path(mkdtemp(dir=self.member.home.parent))
        said = self.member("pull", self.id, "--to", folder, rc=None, timeout=120)
        saved = {file.read_text().strip() for file in folder.rglob("note-*")}
        assert self.files <= saved, f"{self.id} has not saved {self.files - saved}: {said.stderr}"

    def check(self, cell):
        names = {pod.name for pod in self.pods()}
        if cell != RESTARTS:
            assert names == self.before, f"{self.before} were replaced by {names}"
            return
        assert not names & self.before, f"{names & self.before} have not restarted"
        for found in self.shell("cat outputs/note-*"):
            assert self.files <= set(found.split()), f"it has restarted without {self.files - set(found.split())}"

    def logs(self):
        return self.member("logs", self.id, rc=None, timeout=60).stdout[-1500:] + super().logs()


class Notebook(Run):
    works = "curl -fsS -m 10 -o /dev/null 127.0.0.1:8888/api"


class Series(Run):
    """A sweep or a schedule, with one run at a time. `launcher` selects its own pod, and `runs` its runs' Jobs."""

    def __init__(self, member, launcher, runs):
        super().__init__(member, "")
        self.selector = launcher
        self.runs = runs
        self.ended = set()

    def pods(self):
        if self.id in self.ended:
            return super().pods()
        return super().pods() + self.ready_pods(f"{ID}={self.id}")

    def end_run(self):
        if self.id not in self.ended:
            self.shell("touch /tmp/go")
            self.ended.add(self.id)

    def find_next_run(self):
        codes = {job["metadata"]["labels"][ID]: exit_code_of(job) for job in self.items("jobs", self.runs)}
        new = codes.keys() - self.ended
        assert len(new) == 1 and all(codes.get(id_) == 0 for id_ in self.ended), f"its runs' exit codes are {codes}"
        if self.id not in new:
            self.id = new.pop()
            self.files = set()


class Endpoint(Row):
    """`calls` is the file in which the caller notes the time and the status of each answer."""

    path = "/"

    def __init__(self, member, name, size):
        super().__init__(member, f"app.kubernetes.io/name=serve-{name}", size)
        self.name = name
        self.calls = member.folder / f"{name}.calls"

    def answers(self):
        return [line.split() for line in self.calls.read_text().splitlines()]

    def check_answers(self):
        self.pods()
        last = self.answers()[-3:]
        assert [status for _, status in last] == ["200"] * 3, f"its last answers are {last}"

    def check(self, cell):
        statuses = Counter(status for _, status in self.answers())
        failed = [answer for answer in self.answers() if answer[1] != "200"]
        evidence = f"it has answered {dict(statuses)}, and the first failures are {failed[:20]}"
        if cell == ANSWERS:
            assert not failed, evidence
        if cell == DEGRADES:
            assert self.before & {pod.name for pod in self.pods()}, "no replica has survived"
            assert statuses["200"] > len(failed), evidence


class Sleeper(Endpoint):
    """An endpoint that sleeps during an event, while only a probe calls it. Its pod is the router."""

    path = "/health"

    def __init__(self, member, name):
        super().__init__(member, name, 1)
        self.selector = "mlops/watches=ROUTER"

    def check(self, cell):
        status, text = self.member.call(self.name, "/work.py")
        assert status == 200, f"it has not woken: {status} {text}"
        super().check(cell)
