"""A small platform for add-ons, with a chart repository and an OCI registry that ask for a login."""

import json
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import bcrypt
from instances import free_instance
from platform_lab import PlatformLab, wait_for
from ruamel.yaml import YAML

from mlops_infra.mirror import default_directory
from mlops_infra.render.catalogue import HELM_FROM_CONDA
from reference_platform import pinned_text

CHARTS, BRIDGE, LOGIN = Path(__file__).with_name("charts"), "10.119.31.1", ("reader", "chart-word")
CONFIG = """\
name: addons
ssh: {user: ubuntu}
hosts:
  masters: [{name: master-1, address: 10.119.31.11}]
  workers:
    - {name: worker-1, address: 10.119.31.12}
    - {name: worker-2, address: 10.119.31.13}
metallb: {enabled: false}
ingress: {controller: none}
security: {allow_from: [10.119.31.1/32]}
monitoring: {alert_delay: 0.01, prometheus: {scrape_interval: 5s}}
"""
_REPOSITORY = f"""
import base64, http.server, sys
class Files(http.server.SimpleHTTPRequestHandler):
    def do_GET(self):
        wanted = "Basic " + base64.b64encode(b"{":".join(LOGIN)}").decode()
        super().do_GET() if self.headers["Authorization"] == wanted else self.send_error(401)
http.server.HTTPServer(("{BRIDGE}", 8879), Files).serve_forever()
"""


def three_hosts(document, **more):
    """For benchmarks: replaces the content of a cluster.yaml by this platform, without monitoring."""
    document.clear()
    document.update({**YAML().load(CONFIG), "monitoring": {"enabled": False}, **more})


@contextmanager
def small_platform(directory):
    lab = PlatformLab(directory / "cluster.yaml", free_instance("a"))
    lab.config.write_text(pinned_text(CONFIG))
    try:
        lab("lab", "up", "--install", "--yes", timeout=3000)
        lab.json("up", "--yes", "--no-smoke", timeout=1200)
        yield lab
    finally:
        lab.run("lab", "down", "--yes")


@contextmanager
def chart_servers(lab, directory):
    """`shop` in a repository on port 8879, `operator` in a registry on port 5001."""
    lab("--lab", "mirror", "build", "--with", "helm", timeout=1500)
    inside, helm = ["ip", "netns", "exec", f"lab{lab.instance}-net"], directory / "helm"
    shutil.copyfile(default_directory() / "files" / HELM_FROM_CONDA.mirror_path, helm)
    helm.chmod(0o755)

    def run(*words):
        return subprocess.run([*inside, helm, *words], cwd=directory, env=environment, check=False).returncode == 0

    environment = {**lab.environment, "HELM_REGISTRY_CONFIG": str(directory / "logins.json")}
    assert run("package", CHARTS / "shop", CHARTS / "operator") and run("repo", "index", ".")
    (directory / "users").write_text(f"{LOGIN[0]}:{bcrypt.hashpw(LOGIN[1].encode(), bcrypt.gensalt(4)).decode()}\n")
    settings = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(directory / "registry")}},
        "http": {"addr": f"{BRIDGE}:5001"},
        "auth": {"htpasswd": {"realm": "charts", "path": str(directory / "users")}},
    }
    (directory / "registry.json").write_text(json.dumps(settings))
    commands = ([sys.executable, "-c", _REPOSITORY], ["docker-registry", "serve", "registry.json"])
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    servers = [subprocess.Popen([*inside, *command], cwd=directory, **quiet) for command in commands]
    try:
        login = ("--plain-http", "--username", LOGIN[0], "--password", LOGIN[1])
        wait_for(lambda: run("push", "operator-1.0.0.tgz", f"oci://{BRIDGE}:5001/charts", *login), 30, 1)
        yield
    finally:
        for server in servers:
            server.terminate()
            server.wait()
