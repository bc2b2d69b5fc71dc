"""Somebody who has only `mlops` and one file of a grant."""

import json
import subprocess
import sys
import textwrap
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp

from ml_site import DOMAIN, EXAMPLES, HOSTS, User, program_on_path
from platform_lab import MAIN, PlatformLab, wait_for

WITH_GPUS = [*({**one, "gpu": "nvidia"} for one in HOSTS["workers"][:2]), HOSTS["workers"][2]]
ONE_REPLICA = ("--name=shop", "--replicas=1", "--max-replicas=1", "--cpus=0.05")
CALLER = Path(__file__).with_name("endpoint_caller.py")


@dataclass(frozen=True)
class Member:
    lab: PlatformLab
    home: Path
    folder: Path

    @classmethod
    def logged_in(cls, lab, name, role="operator", *options):
        grant, base = User.granted(lab, name, role, *options), Path(mkdtemp(dir=lab.config.parent))
        member = cls(lab, base / "home", base / "project")
        member.folder.mkdir()
        member("login", grant.variables.with_suffix("").rename(base / "grant"))
        return member

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(textwrap.dedent(text))

    def mirror(self, *options):
        """Puts the project's packages into the lab's mirror."""
        self.lab("mirror", "add", "--project", str(self.folder), *options, timeout=1500)

    def start(self, *words, **streams):
        """Starts any program on this person's machine."""
        # Tests that were started in the background ignore SIGINT, and child processes inherit that.
        inside = [
            "env",
            "--default-signal=INT",
            sys.executable,
            "-c",
            MAIN,
            "lab",
            "run",
            "--name=wine",
            "--name=chat",
            "--name=shop",
            "--name=shop-vision",
            "--name=shop-apps",
            *(f"--name={name}" for name in ("words-vision", "all-models-vision", "sleeper")),
            *(f"--name={name}" for name in ("words", "streamlit", "gradio", "chat-vision", "mlops-infra-smoke")),
            "--",
        ]
        env = program_on_path(self.lab) | {"MLOPS_HOME": str(self.home), "TOKEN": "s3cr3t-of-the-shell"}
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | streams
        return subprocess.Popen([*inside, *map(str, words)], env=env, cwd=self.folder, text=True, **streams)

    def run(self, *words, rc=0, timeout=600):
        with self.start(*words) as process:
            try:
                out, err = process.communicate(timeout=timeout)
            except subprocess.TimeoutExpired:
                process.kill()
                out, err = process.communicate()
        assert rc in (None, process.returncode), f"exit code {process.returncode}\n{out[-3000:]}{err[-3000:]}"
        return subprocess.CompletedProcess(words, process.returncode, out, err)

    def __call__(self, *words, **options):
        return self.run("mlops", *words, **options)

    def json(self, *words, **options):
        return json.loads(self("--json", *words, **options).stdout)

    def shell(self, script, **options):
        return self.run("bash", "-c", f'eval "$(mlops env)"; {script}', **options).stdout

    def listed(self, id_):
        return next(one for one in self.json("ps", "--all")["runs"] if one["id"] == id_)

    def until_state(self, id_, state, timeout=150):
        wait_for(lambda: self.listed(id_)["state"] == state, timeout, 2)

    def until_logged(self, id_, text, timeout=180):
        wait_for(lambda: text in self("logs", id_).stdout, timeout, 2)

    def nodes_of(self, labels):
        running = "--field-selector status.phase=Running -o jsonpath={..spec.nodeName}"
        return self.lab.kubectl(f"get pods -A -l {labels} {running}").split()

    def tracked(self, run):
        """A run as MLflow has it."""
        login = '--cacert "$AWS_CA_BUNDLE" -u "$MLFLOW_TRACKING_USERNAME:$MLFLOW_TRACKING_PASSWORD"'
        url = f"$MLFLOW_TRACKING_URI/api/2.0/mlflow/runs/get?run_id={run}"
        return json.loads(self.shell(f'curl -sS {login} "{url}"'))["run"]

    def call(self, name, path="/", body=None, key=None):
        """The status and the text of an endpoint's answer."""
        data = f"-H 'Content-Type: application/json' -d '{json.dumps(body)}'" if body else ""
        key = f"$(mlops key {name})" if key is None else key
        login = f'-H "Authorization: Bearer {key}"'
        text = self.shell(
            f"curl -s --cacert $AWS_CA_BUNDLE -w %{{http_code}} {login} {data} https://{name}.{DOMAIN}{path}", rc=None
        )
        return int(text[-3:]), text[:-3]

    @contextmanager
    def traffic(self, name, subdomain=""):
        """Calls an endpoint all the time. Afterwards the dictionary says how often each answer came."""
        host = f"{subdomain or name}.{DOMAIN}"
        script = f'eval "$(mlops env)"; KEY=$(mlops key {name}) exec {sys.executable} {CALLER} {host}'
        answers = {}
        with self.start("bash", "-c", script, stdin=subprocess.PIPE) as caller:
            yield answers
            answers |= json.loads(caller.communicate()[0])


def serves_wine(lab):
    """Whether the tutorial's endpoint answers the tutorial's user."""
    return "predictions" in Member(lab, lab.state / "ada", EXAMPLES / "train-and-serve").shell("./ask.sh", rc=None)


def left_by_smoke(lab):
    return "mlops-infra-smoke" in lab("--lab", "access", "list") + lab.kubectl("get deployments,ingresses -A")
