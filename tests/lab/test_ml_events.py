"""The table of docs/reference/disruptions.md: all kinds of work stay alive, and each event happens to them once."""

import logging
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, contextmanager

import ml_events_table as table
import pytest
from ml_events_rows import Endpoint, Notebook, Run, Series, Sleeper
from ml_platforms import delete_runs
from ml_site import DOMAIN, WORKERS, User, primary, wait_until_healthy
from platform_lab import MAIN, wait_for
from workbench_site import Member

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.covers(
        "app/outage/endpoints.py",
        "app/outage/last_files.py",
        "app/outage/moving.py",
        "app/outage/runs.py",
        "operations/replica_move.py",
        "pod/jobs/failed_starts.py",
        "pod/jobs/lost_peers.py",
    ),
    pytest.mark.independent,
]

progress = logging.getLogger(__name__)
"""`pytest --log-cli-level=INFO` shows each step, and each wrong cell at once."""
LARGE = 80 * 2**20
"""So many bytes a pod leaves to the node keeper."""
WORK = f"""
    import os, pathlib, signal, sys, time
    def stop(*_):
        if os.path.exists("/tmp/large"):
            time.sleep(20)
            pathlib.Path("outputs/last").write_bytes(os.urandom({LARGE}))
        sys.exit()
    signal.signal(signal.SIGTERM, stop)
    while not os.path.exists("/tmp/go"):
        time.sleep(2)
"""
SMALL = ("--cpus=0.05", "--memory=128M")
OWNER = "olga"
TAINT = "test-events:NoSchedule"
WAITS_FOR_FILES = "waiting until the node keeper"


def eventually(check, *arguments, seconds=300):
    """Repeats a check until it passes, or raises its last failure."""
    end = time.monotonic() + seconds
    while True:
        try:
            return check(*arguments)
        except AssertionError:
            if time.monotonic() > end:
                raise
        time.sleep(5)


@contextmanager
def new_pods_only_on(lab, *nodes):
    """Taints the other workers. A cordon would move PostgreSQL's primary."""
    others = " ".join(name for name in WORKERS if name not in nodes)
    lab.kubectl(f"taint nodes {others} {TAINT} --overwrite")
    try:
        yield
    finally:
        lab.kubectl(f"taint nodes {others} {TAINT}-")


@pytest.fixture(scope="module")
def lab(three_workers):
    wait_until_healthy(three_workers)
    return three_workers


@pytest.fixture(scope="module")
def owner(lab):
    """The person who starts all work. Somebody else watches it, because her grant ends."""
    member = Member.logged_in(lab, OWNER)
    yield member
    lab.run("--lab", "access", "revoke", OWNER, "--yes")


@pytest.fixture(scope="module")
def rows(lab, owner, logged_in):
    def start(*options):
        return owner.json("run", "--detach", *SMALL, *options)["id"]

    def serve(name, replicas, *more):
        scale = (f"--replicas={replicas}", f"--max-replicas={replicas}", *more)
        owner("serve", f"--name={name}", "--port=8000", *scale, *SMALL, "--", "python", "-m", "http.server")
        return Endpoint(logged_in, name, replicas)

    owner.write("work.py", WORK)
    owner.write("health", "It answers the probe while it is awake.")
    owner.mirror()
    work = ("--", "python", "work.py")
    first, second = sorted(set(WORKERS) - {primary(lab)})[:2]
    found = {}
    try:
        with new_pods_only_on(lab, first, second):
            found[table.TWO_NODES] = Run(logged_in, start("--nodes=2", *work), 2)
            found[table.TWO_REPLICAS] = serve("shop", 2)
        with new_pods_only_on(lab, first):
            notebook = owner("notebook", "--detach", "--idle=5h", "--cpus=0.05", "--memory=512M").stdout.strip()
            found[table.NOTEBOOK] = Notebook(logged_in, notebook)
            owner("run", "--every=* * * * *", "--deadline=5h", "--name=events", *SMALL, *work)
            found[table.SCHEDULE] = Series(logged_in, "mlops/starts=events", "mlops/schedule=events,mlops/id")
            found[table.ONE_REPLICA] = serve("words", 1)
            serve("sleeper", 1, "--sleep-after=10s")
            found[table.SLEEPING] = Sleeper(logged_in, "sleeper")
            found[table.RUN] = Run(logged_in, start("--time=5h", *work))
            sweep = start("--each=n=1..20", "--at-most=1", *work, "{n}")
            found[table.SWEEP] = Series(logged_in, f"mlops/id={sweep}", f"mlops/parent={sweep}")
            for name in (table.SCHEDULE, table.SWEEP):
                eventually(found[name].find_next_run)
                eventually(found[name].pods)
        assert found.keys() == table.TABLE.keys()
        yield found
    finally:
        for name in ("events", "shop", "words", "sleeper"):
            logged_in("stop", name, "--yes", rc=None)
        delete_runs(lab)


class Column:
    """The cells of one event. A row is left alone after its first failure, and the others go on."""

    def __init__(self, lab, rows, event):
        self.lab = lab
        self.rows = rows
        self.event = event
        self.cells = {row: table.TABLE[name][table.EVENTS.index(event)] for name, row in rows.items()}
        self.wrong = {}
        self.pods_at_failure = ""

    def each(self, kind, what, check, seconds=180):
        """Has the rows of a class, or one row by its name, pass a check within a time that they share."""
        end = time.monotonic() + seconds
        for name, row in self.rows.items():
            is_meant = name == kind if isinstance(kind, str) else isinstance(row, kind)
            if name in self.wrong or not is_meant:
                continue
            try:
                eventually(check, row, seconds=end - time.monotonic())
            except AssertionError as error:
                self.wrong[name] = f'{name} ("{self.cells[row]}"), at "{what}": {error}\n{row.logs()}'
                progress.error(self.wrong[name])
                self.pods_at_failure = self.pods_at_failure or self.lab.kubectl("get pods -A -o wide 2>&1 || :")
        progress.info("%s %s: %s", time.strftime("%T"), self.event, what)

    def gather(self):
        """Returns a node that has a pod of each pair and all other pods, so that its loss hits every row."""
        load = Counter()
        self.each((Run, Endpoint), "runs", lambda row: load.update(pod.node for pod in row.pods()))
        node, second = sorted(set(WORKERS) - {primary(self.lab)}, key=lambda name: -load[name])[:2]

        def bring(row):
            pods = row.pods()
            wrong = [pod.name for pod in pods if pod.node != node]
            if row.size == 2:
                wrong = [] if len(wrong) == 1 else [max(pods, key=lambda pod: pod.node != second).name]
            if wrong:
                self.lab.kubectl(f"-n apps delete pods {' '.join(wrong)} --wait=false")
            return wrong

        def check_place(row):
            assert not bring(row), f"its pods do not start on {node}"

        # The ranks of a run leave together only once they have started.
        self.each(Run, "has started", lambda row: row.shell("true"), 420)
        with new_pods_only_on(self.lab, node, second):
            self.each(table.TWO_REPLICAS, "is in place", check_place)
            self.each(table.TWO_NODES, "is in place", lambda row: (row.shell("true"), check_place(row)), 420)
        with new_pods_only_on(self.lab, node):
            self.each((Run, Endpoint), "leaves other nodes", bring)
            self.each((Run, Endpoint), "is in place", check_place)
        return node

    @contextmanager
    def watching(self):
        """Gives each run a saved file, and calls the endpoints during the block. Then it reports all wrong cells."""
        self.each(Series, "has a run before the event", Series.find_next_run)
        self.each(Run, "works before the event", Run.write, 420)
        self.each(Run, "saves before the event", Run.check_saved)
        self.each((Run, Endpoint), "is ready before the event", lambda row: row.remember_pods())
        with ExitStack() as calls:
            for name in (table.ONE_REPLICA, table.TWO_REPLICAS, table.SLEEPING):
                calls.enter_context(calls_to(self.rows[name]))
            self.each(Endpoint, "answers before the event", Endpoint.check_answers)
            yield
        assert not self.wrong, "\n\n".join(
            [f"Wrong cells of {self.event}:", *self.wrong.values(), self.pods_at_failure]
        )

    def check_runs(self, seconds):
        self.each(Run, "does what the table says", lambda row: row.check(self.cells[row]), seconds)

    def check_endpoints(self):
        self.each(Endpoint, "has all replicas, and answers", Endpoint.check_answers, 300)
        self.each(Endpoint, "does what the table says", lambda row: row.check(self.cells[row]), 0)

    def work_on(self):
        self.each(Run, "writes another file", Run.write)
        self.each(Series, "ends its run", Series.end_run)

    def check_progress(self):
        self.each(Run, "has saved all files", Run.check_saved, 300)
        self.each(Series, "starts its next run, and no other", Series.find_next_run, 300)

    def check_all(self):
        self.check_runs(800)
        self.work_on()
        self.check_progress()
        self.check_endpoints()


@contextmanager
def calls_to(endpoint):
    """Calls it once a second. The loop ends with its input."""
    endpoint.calls.write_text("")
    script = f"""
        eval "$(mlops env)"
        mlops key --header {endpoint.name} >{endpoint.name}.key
        while read -t 1; [ $? -gt 128 ]; do
          printf -v now '%(%T)T'
          curl -s -m 20 -o /dev/null --cacert "$AWS_CA_BUNDLE" -H @{endpoint.name}.key -w "$now %{{http_code}}\\n" \\
            https://{endpoint.name}.{DOMAIN}{endpoint.path} >>{endpoint.calls}
        done
    """
    with endpoint.member.start("bash", "-c", script, stdin=subprocess.PIPE, stdout=None, stderr=None):
        yield


@contextmanager
def delayed_uploads(lab, node):
    """Cuts a node's keeper off from the pods of other nodes, and so from MLflow. It still reaches the API."""
    keeper = f"-l app.kubernetes.io/name=node-keeper --field-selector spec.nodeName={node}"
    (address,) = lab.kubectl(f"-n mlops-ml get pods {keeper} -o jsonpath={{..status.podIP}}").split()
    others = " ".join(name for name in WORKERS if name != node)
    with ExitStack() as undo:
        for network in lab.kubectl(f"get nodes {others} -o jsonpath={{..spec.podCIDR}}").split():
            rule = f"from {address} to {network} prohibit"
            lab.on(node, f"ip rule add {rule} protocol kernel")  # systemd-networkd removes other foreign rules.
            undo.callback(lab.on, node, f"ip rule del {rule}")
        yield


def drain(lab, node, log):
    """Returns what the command has said. The node keeper can upload only once the command waits for that."""
    command = [sys.executable, "-u", "-c", MAIN, "--lab", "hosts", "maintenance", "on", node, "--evict-jobs", "--yes"]
    with log.open("w") as file:
        streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
        child = subprocess.Popen(command, env=lab.environment | {"COLUMNS": "1000"}, **streams)
    try:
        with delayed_uploads(lab, node):
            wait_for(lambda: child.poll() is not None or WAITS_FOR_FILES in log.read_text(), 900, 2)
        assert child.wait(900) == 0, log.read_text()
    finally:
        child.kill()
        child.wait()
        progress.warning(log.read_text())
    return log.read_text()


def test_a_drain(lab, rows, tmp_path):
    def check_last_files(row):
        assert any(WAITS_FOR_FILES in line and row.id in line for line in said.splitlines()), "the drain has not waited"
        assert "are not saved" not in said
        assert row.shell("wc -c <outputs/last; rm outputs/last") == [f"{LARGE}\n"]

    def check_plan(_):
        assert f"apps/run-{rows[table.RUN].id} of {OWNER} (4h" in said
        assert "sweeps and schedules are not waited for" in said
        assert "apps/words first gets a replica on another node" in said

    column = Column(lab, rows, table.DRAIN)
    node = column.gather()
    try:
        with column.watching():
            column.each(table.RUN, "will write a large file at its end", lambda row: row.shell("touch /tmp/large"))
            said = drain(lab, node, tmp_path / "log")
            column.check_runs(800)
            column.each(table.RUN, "has its last files", check_last_files, 0)
            column.check_all()
            column.each(table.RUN, "is named in the plan", check_plan, 0)
    finally:
        lab("--lab", "hosts", "maintenance", "off", node, "--yes")
        wait_until_healthy(lab, 600)


def test_a_dead_node(lab, rows):
    column = Column(lab, rows, table.DEAD_NODE)
    node = column.gather()
    try:
        with column.watching():
            lab("lab", "fail", "cable", node)
            lab("lab", "fail", "power", node)
            column.check_all()
    finally:
        lab("lab", "heal")
        wait_until_healthy(lab, 600)


@contextmanager
def without_store(lab):
    """Stops MLflow and the object store."""
    with ExitStack() as undo:
        undo.callback(wait_until_healthy, lab, 600)
        for workload in ("deployment/mlflow", "statefulset/garage"):
            replicas = lab.kubectl(f"-n mlops-ml get {workload} -o jsonpath={{.spec.replicas}}")
            undo.callback(lab.kubectl, f"-n mlops-ml scale {workload} --replicas={replicas}")
            lab.kubectl(f"-n mlops-ml scale {workload} --replicas=0")
        pods = "-n mlops-ml get pods -l 'app.kubernetes.io/name in (mlflow,garage)' -o name"
        wait_for(lambda: not lab.kubectl(f"{pods} --field-selector status.phase=Running"), 180, 5)
        yield


def test_a_store_that_is_down(lab, rows):
    def restart_from_cache(row):
        pod = row.pods()[0]
        with new_pods_only_on(lab, pod.node):
            lab.kubectl(f"-n apps delete pod {pod.name}")
            eventually(row.check_answers, seconds=120)

    column = Column(lab, rows, table.STORE_DOWN)
    with column.watching():
        with without_store(lab):
            column.each(Run, "writes a file that has to wait", Run.write)
            time.sleep(30)  # Each run tries to save it, and fails.
            column.check_runs(0)
            column.each(Series, "ends its run", Series.end_run)
            column.check_endpoints()
            column.each(Endpoint, "starts a replica from its node's cache", restart_from_cache, 0)
        column.check_progress()
        for name in (table.RUN, table.TWO_NODES, table.NOTEBOOK):
            column.each(name, "has not restarted", lambda row: row.check(column.cells[row]), 0)


def test_the_end_of_a_grant(lab, rows, owner):
    column = Column(lab, rows, table.GRANT_ENDS)
    grant = owner.json("env")["MLFLOW_TRACKING_USERNAME"].rpartition("+")[2]
    with column.watching():
        User.granted(lab, OWNER)
        lab.json("access", "revoke", grant, "--yes")
        assert owner("ps", rc=None).returncode
        column.check_all()


def test_a_reboot_of_all_hosts(lab, rows):
    hosts = (*WORKERS, "master-1", "lb-1")
    column = Column(lab, rows, table.REBOOT)
    with column.watching():
        try:
            for host in hosts:
                lab.on(host, "sync")
            lab("lab", "fail", "power", *hosts)
        finally:
            lab("lab", "heal")
            eventually(lab.nodes)
            wait_until_healthy(lab, 900)
        column.check_all()
