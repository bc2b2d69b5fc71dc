"""What the tests and the benchmark of the ML services share: a platform, a login, and clients."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp
from urllib.parse import quote

from failure_site import configure
from instances import free_instance
from platform_lab import MAIN, PlatformLab, wait_for
from ruamel.yaml import YAML

from reference_platform import pinned_text
from shipped import PYTHON_PATH

EXAMPLES = Path(__file__).parents[2] / "examples"
CLUSTER = Path(__file__).with_name("ml_cluster.yaml")
HOSTS = YAML(typ="safe").load(CLUSTER)["hosts"]
LB, DOMAIN, WORKERS = "10.119.42.10", "ml.example.test", ("worker-1", "worker-2", "worker-3")
BRIDGE = "10.119.42.1"
"""The address at which pods reach the servers that a test starts in the lab's network."""
RECOVERS_QUICKLY = {"config": {"evictionPressureTransitionPeriod": "30s"}}
"""A section `kubelet`. Without it a node that was nearly full takes no pod for five minutes afterwards."""


def running_lab():
    """The lab whose cluster.yaml MLOPS_INFRA_TEST_PLATFORM names. Tests use it as it is, and leave it running."""
    config = os.environ.get("MLOPS_INFRA_TEST_PLATFORM")
    return config and PlatformLab(Path(config), os.environ.get("MLOPS_INFRA_LAB_INSTANCE", ""))


def with_defaults(lab):
    shutil.copyfile(CLUSTER, lab.config)


@contextmanager
def ml_platform(directory, program=None, write=with_defaults, mirrored=("seaweedfs", "ml-backup"), **changes):
    """`program`: gets the lab, and returns it with another program, such as an earlier release.

    `write`: gets the lab, and writes its cluster.yaml.
    `mirrored`: the components that `program` needs beyond those of today's code.
    """
    if running := running_lab():
        yield running
        return
    lab = PlatformLab(directory / "cluster.yaml", free_instance("m"))
    write(lab)
    if not program:
        # Earlier releases neither need nor know this key.
        configure(lab.config, backup={"nowhere": True})
    configure(lab.config, **changes)
    if write is with_defaults and not program:
        lab.config.write_text(pinned_text(lab.config.read_text()))
    if program and mirrored:
        # An earlier release cannot add to a mirror that has today's components.
        lab("--lab", "mirror", "build", *(f"--with={name}" for name in mirrored), timeout=3000)
    try:
        lab("lab", "up", "--install", "--yes", timeout=5000)
        if program:
            lab = program(lab)
            lab.forget_later_keys()
        up(lab)
        yield lab
    finally:
        lab.run("lab", "down", "--yes")


def install(directory, *packages):
    """Installs packages from PyPI beside the project's. Returns the start of a command that finds them."""
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", "--target", directory / "packages", *packages], check=True
    )
    return ["env", f"PYTHONPATH={directory / 'packages'}"]


def program_on_path(lab):
    """The environment of a shell that has `mlops-infra`."""
    return lab.environment | {"PATH": f"{Path(sys.executable).parent}:{lab.environment['PATH']}"}


def up(lab):
    lab.json("up", "--yes", "--no-smoke", timeout=1500)
    plan = lab.json("plan")
    assert plan["empty"], lab.changes(plan)


def use_controller(lab, name):
    """Changes the platform's ingress controller, unless it is this one."""
    if json.loads(lab("--lab", "config", "show", "--json"))["ingress"]["controller"] != name:
        configure(lab.config, ingress={"controller": name})
        lab("lab", "up", "--yes", timeout=3000)
        up(lab)


def wait_until_healthy(lab, timeout=300):
    wait_for(lambda: lab.run("--lab", "ml", "status").returncode == 0, timeout, 3)


def primary(lab):
    """The node of PostgreSQL's primary."""
    return lab.kubectl("-n mlops-ml get pods -l cnpg.io/instanceRole=primary -o jsonpath={..nodeName}")


def series(lab, query):
    """Asks from the master, because `ingress.domain` closes Prometheus' node port to other machines."""
    url = shlex.quote(f"http://10.119.42.11:30900/api/v1/query?query={quote(query)}")
    body = lab.on("master-1", f"curl -sg --noproxy '*' -m 5 -H @/etc/mlops-infra/monitoring-login {url}", check=False)
    return json.loads(body or "{}").get("data", {}).get("result", [])


def keeper(lab, program):
    """Evaluates Python in the keeper's pod, where `store` is a client of Garage's admin API. Returns the value."""
    start = f"import json, sys; sys.path[:1] = {PYTHON_PATH!r}; from mlops_infra.pod.common.api import Api; "
    start += "from mlops_infra.addons.ml.programs.keeper import garage; "
    start += "store = garage.working(Api(), json.load(open('/etc/keeper/settings.json'))['store']); "
    code = shlex.quote(f"{start}print(json.dumps({program}))")
    return json.loads(lab.kubectl(f"-n mlops-ml exec -q deployment/keeper -- python3 -c {code}"))


def whole_instances(lab):
    """The number of Garage's instances that are up and in the layout; 0 while data moves between them."""
    return keeper(lab, "0 if garage.is_moving(store) else sum(one['isUp'] for one in store.members())")


@dataclass(frozen=True)
class User:
    """Somebody with a grant, on a machine in the lab's network."""

    lab: PlatformLab
    id: str
    variables: Path

    @classmethod
    def granted(cls, lab, name, role="operator", *options):
        out = Path(mkdtemp(dir=lab.config.parent)) / name
        done = lab.json("access", "kubeconfig", "--for", name, "--role", role, "--out", str(out), *options)
        program = [sys.executable, "-c", MAIN, "lab", "exec", "master-1", "cat", "/usr/bin/kubectl"]
        out.with_name("kubectl").write_bytes(subprocess.check_output(program, env=lab.environment))
        out.with_name("kubectl").chmod(0o755)
        return cls(lab, done["id"], Path(done["logins"]))

    def command(self, *words):
        loaded = ["bash", "-c", '. "$0" && PATH=${0%/*}:$PATH exec "$@"', str(self.variables)]
        return [sys.executable, "-c", MAIN, "lab", "run", "--name", "wine", "--name", "chat", "--", *loaded, *words]

    def run(self, *words, timeout=600):
        command = self.command(*map(str, words))
        return subprocess.run(
            command, env=self.lab.environment, capture_output=True, text=True, timeout=timeout, check=False
        )

    def start(self, *words):
        return subprocess.Popen(
            self.command(*map(str, words)), env=self.lab.environment, stdout=subprocess.PIPE, text=True
        )

    def kubectl(self, *words):
        done = self.run("kubectl", *words)
        assert done.returncode == 0, done.stderr + self.lab.kubectl("-n apps get pods,events")[-3000:]
        return done.stdout

    def does(self, *words, timeout=600):
        """Runs a function of ml_client.py, and returns its result."""
        done = self.run(sys.executable, Path(__file__).with_name("ml_client.py"), *words, timeout=timeout)
        assert done.returncode == 0, done.stderr[-3000:]
        return json.loads(done.stdout)
