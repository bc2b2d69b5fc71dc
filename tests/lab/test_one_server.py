"""The users' path: one GPU server with internet runs prove.py from a wheel, and a laptop trains and serves on it.

The server has `init`'s file, and no `mirrors`. It runs once with direct access to the stand-in for the public sites,
and once behind a proxy with a company's CA, while the key of pkgs.k8s.io has expired. Each test uses the server as the
last one left it. docs/reference/public-sites.md says how to resume after a failure.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import company_network as company
import pytest
from guide_commands import indented_commands, training_program
from online_lab import PROGRAM, ROOT, build_shared_mirror, resumable_lab, say, shown, substitutes
from platform_lab import PlatformLab, wait_for
from public_sites.pinned_copy import pinned_wheel
from public_sites.server import WEBHOOKS
from public_sites.sites import PublicSites, debian_sources
from ruamel.yaml import YAML

from init_versions import record_pass
from mlops_infra.app.site.backup_keys import new_key
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.debian import image_packages
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.versions import DRIVER_PACKAGE
from mlops_infra.mirror.wheels import pip_settings

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(7200),
    pytest.mark.covers(
        "docs/tutorials/one-gpu-server.md",
        "examples/one-server",
        "app/init",
        "client/own_wheel.py",
        "client/base",
        "phases/preflight",
        "phases/host/proxy.py",
    ),
]

NAME = "gpu-1"
USER = "ubuntu"
ADDRESS = "10.119.60.11"
BRIDGE = "10.119.60.1"
DOMAIN = "ml.example.test"
HOME = f"/home/{USER}"
PYTHON = Path(sys.base_prefix).resolve()
"""The folder of the tests' Python. The server gets a copy, in place of the one that uv would download."""
OF_THE_KERNEL = ("host", "containerd", "kubelet", "kubeadm", "lb")
"""The sections of the lab's overlay that a host needs because it is a container."""
OWN_DAY = os.environ.get("MLOPS_INFRA_TEST_PROJECT")
"""A shell script in the folder of another project. It trains and serves with `mlops`, and fails if that does."""
FIRST_DAY = Path(OWN_DAY).resolve() if OWN_DAY else Path(__file__).with_name("first_day.sh")
PROJECT = FIRST_DAY.parent if OWN_DAY else ROOT / "examples/train-and-serve"
TUTORIAL = ROOT / "docs/tutorials/one-gpu-server.md"
LOADS_THE_PAGE = """ >ui.log 2>&1 &
trap "kill $!" EXIT
timeout 60 sh -c 'until grep -q token= ui.log; do sleep 1; done' || cat ui.log
curl -fsS "$(grep -o 'http://127.*' ui.log)"
"""
"""Follows `mlops ui`, which would otherwise run until Ctrl-C."""


@dataclass(frozen=True)
class Server:
    lab: PlatformLab
    sites: PublicSites

    @property
    def folder(self):
        return self.lab.config.parent

    @property
    def is_behind_proxy(self):
        return self.sites.is_intercepted

    def as_root(self, script, **options):
        return shown(*PROGRAM, "lab", "exec", NAME, "--", script, env=self.lab.environment, **options)

    def as_user(self, script):
        return self.as_root(shlex.join(["runuser", "--login", USER, "--command", self._exports() + script]))

    def tool(self, words):
        """Runs the mlops-infra that prove.py has installed."""
        return self.as_user(f"cd mlops-proof && venv/bin/mlops-infra {words}")

    def put(self, file, path):
        with file.open("rb") as content:
            self.as_root(f"cat >{path} && chmod 644 {path}", stdin=content)

    def get(self, path, folder):
        target = folder / Path(path).name
        with target.open("wb") as file:
            command = [*PROGRAM, "lab", "exec", NAME, "--", "cat", path]
            subprocess.run(command, env=self.lab.environment, stdout=file, check=True)
        return target

    def _exports(self):
        """The proxy is in the administrator's environment, as the docs ask."""
        if not self.is_behind_proxy:
            return ""
        return f"export https_proxy={company.PROXY} no_proxy={ADDRESS},.{DOMAIN} CLOUD_KEY={company.SECRET_KEY}; "


def fill_mirror(lab, extra):
    """Puts all that the server and its runs will download into the lab's mirror, which the stand-in serves."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    packages = (*project["dependencies"], *project["optional-dependencies"]["s3"])
    build_shared_mirror(lab.config, *extra)
    shown(*PROGRAM, "mirror", "add", "--python=3.15", *(f"--package={one}" for one in packages), env=lab.environment)
    shown(*PROGRAM, "mirror", "add", "--package=six", f"--project={PROJECT}", env=lab.environment)


def set_up_like_a_provider(server):
    """Gives the bare host what a rented GPU server has: Debian's archive, the public CAs, Python and the driver."""
    keyring = "/usr/share/keyrings/stand-in.gpg"
    server.put(server.sites.signer("debian").keyring, keyring)
    server.put(server.sites.public_ca.certificate, "/usr/local/share/ca-certificates/stand-in.crt")
    apt = "DEBIAN_FRONTEND=noninteractive apt-get -qq -oDpkg::Use-Pty=0"
    if server.is_behind_proxy:
        apt += f" -oAcquire::http::Proxy={company.PROXY}"
    server.as_root(
        f"set -e; update-ca-certificates; : >/etc/apt/sources.list; "
        f"echo {shlex.quote(debian_sources('trixie', keyring))} >/etc/apt/sources.list.d/debian.sources; "
        f"{apt} update --error-on=any; {apt} install --no-install-recommends python3 {DRIVER_PACKAGE} >/dev/null"
    )
    with subprocess.Popen(["tar", "--create", "--directory", PYTHON, "."], stdout=subprocess.PIPE) as packed:
        server.as_root("mkdir -p /opt/python && tar --extract --directory /opt/python", stdin=packed.stdout)
    server.as_root("printf '[global]\\ncert = /etc/ssl/certs/ca-certificates.crt\\n' >/etc/pip.conf")


@pytest.fixture(scope="module", params=["direct", "proxy"])
def server(request, tmp_path_factory, can_have_a_lab):
    is_behind_proxy = request.param == "proxy"
    with resumable_lab(request.param, tmp_path_factory) as (folder, lab), ExitStack() as servers:
        # The lab boots the host of this file. The server writes its own.
        lab(
            "init",
            "--force",
            "--name=one",
            f"--user={USER}",
            f"--master={NAME}={ADDRESS}",
            f"--gpu={NAME}",
            f"--ml={DOMAIN}",
            "--backup-to=nowhere",
        )
        sites = PublicSites(folder / "sites", default_directory(), f"lab{lab.instance}-net", BRIDGE)
        sites = replace(sites, more_names={f"*.{DOMAIN}": ADDRESS})
        if is_behind_proxy:
            # The host reaches neither the loopback addresses of the bridge's namespace, nor their name server.
            sites = replace(
                sites,
                address="127.0.0.1",
                is_intercepted=True,
                has_expired_key=True,
                more_names={**sites.more_names, company.PROXY_NAME: BRIDGE, company.CLOUD_NAME: company.CLOUD_ADDRESS},
                inner_name_servers={BRIDGE: {company.PROXY_NAME: BRIDGE}},
            )
        say("filling the lab's mirror")
        fill_mirror(lab, ("seaweedfs", "ml-backup") if is_behind_proxy else ())
        debs = image_packages("prove", ("python3-venv", "git"), MirrorLayout(sites.mirror).products, say)
        shown(*PROGRAM, "lab", "up", "--install", "--no-mirror", "--yes", env=lab.environment)
        say("publishing it as the public sites")
        sites.publish(substitutes(lab.config), {"trixie": sorted(debs.glob("*.deb"))})
        servers.enter_context(sites.serving())
        if is_behind_proxy:
            servers.enter_context(company.proxy(sites, BRIDGE))
            servers.enter_context(company.cloud_bucket(sites))
        set_up_like_a_provider(Server(lab, sites))
        yield Server(lab, sites)


def options_of_the_proof(server):
    overlay = YAML(typ="safe").load(server.lab.state / "overlay.yaml")
    settings = {section: overlay[section] for section in OF_THE_KERNEL}
    options = []
    if server.is_behind_proxy:
        options = ["--ca=company.crt"]
        bucket = {"endpoint": f"https://{company.CLOUD_NAME}", "bucket": company.BUCKET}
        bucket |= {"access_key": "backup", "secret_key": {"env": "CLOUD_KEY"}}
        settings["host.accept_expired_keys"] = ["kubernetes"]
        settings["backup.copies"] = [{"name": "cloud", "s3": bucket}]
        settings["backup.recipients"] = [new_key()[0]]
        settings["backup.volumes"] = {"enabled": True}
        settings["monitoring.receivers"] = [{"name": "chat", "webhook": {"url": f"https://{WEBHOOKS}/alerts"}}]
    return [*options, *(f"--set={key}={json.dumps(value)}" for key, value in settings.items())]


def test_the_proof_passes(server, tmp_path):
    wheel = pinned_wheel(server.sites.pins, tmp_path)
    server.put(wheel, f"{HOME}/{wheel.name}")
    server.put(ROOT / "examples/one-server/prove.py", f"{HOME}/prove.py")
    server.put(server.sites.company_ca.certificate, f"{HOME}/company.crt")
    # On a kept lab the script would otherwise resume with the file of an earlier `init`.
    server.as_user("rm -f mlops-proof/cluster.yaml")
    try:
        server.as_user(
            shlex.join(
                ["/opt/python/bin/python3", "prove.py", "--yes", "--wheel", wheel.name, *options_of_the_proof(server)]
            )
        )
    finally:
        say(f"the report is {server.get(f'{HOME}/mlops-proof/report.md', server.folder)}")
    report = (server.folder / "report.md").read_text()
    assert "Stand-in GPU" in report and report.count("| passed |") == 11
    secrets = server.lab.on(
        NAME, f"find {HOME}/mlops-proof/.mlops-infra/site/secrets -type f -exec awk 1 {{}} +"
    ).split()
    assert secrets and not [one for one in (*secrets, company.SECRET_KEY) if len(one) > 12 and one in report]


def test_everything_came_from_the_public_sites(server):
    assert "mirrors" not in YAML(typ="safe").load(server.lab.on(NAME, f"cat {HOME}/mlops-proof/cluster.yaml"))
    served = {request["host"] for request in server.sites.requests(method="GET", status=200)}
    assert served >= {
        "prod-cdn.packages.k8s.io",
        "download.docker.com",
        "nvidia.github.io",
        "deb.debian.org",
        "raw.githubusercontent.com",
        "release-assets.githubusercontent.com",
        "cdn.registry.k8s.io",
        "production.cloudflare.docker.com",
        "pkg-containers.githubusercontent.com",
        "cdn01.quay.io",
        "layers.nvcr.io",
        "files.pythonhosted.org",
    }
    assert server.sites.requests(status=429)
    if server.is_behind_proxy:
        assert server.lab.on(NAME, "getent hosts pypi.org || echo unknown") == "unknown\n"
        assert not [name for name in (ADDRESS, DOMAIN, ".svc") if f"{name}:" in company.proxy_log(server.sites)]


def test_a_laptop_trains_and_serves_with_the_printed_client(server, tmp_path):
    printed = server.as_user(
        "rm -rf grant && mkdir grant && cd mlops-proof && "
        "venv/bin/mlops-infra access kubeconfig --role operator --for ada --out ../grant/ada"
    )
    (line,) = [line.strip() for line in printed.splitlines() if line.strip().startswith("uv tool install")]
    grant = server.get(f"{HOME}/grant/ada", tmp_path)
    server.get(f"{HOME}/grant/{line.split()[-1]}", tmp_path)
    places = {"UV_TOOL_DIR": str(tmp_path / "tools"), "UV_TOOL_BIN_DIR": str(tmp_path / "bin")}
    with_uv = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "UV_PYTHON": sys.executable}
    shown("sh", "-c", line, cwd=tmp_path, env=os.environ | pip_settings() | places | with_uv)

    laptop = server.sites.environment() | {"PATH": f"{tmp_path}/bin:/usr/bin:/usr/sbin:/bin:/sbin", "NO_COLOR": "1"}
    laptop |= {"MLOPS_HOME": str(tmp_path / "home"), "PYTHONPATH": ""}
    if server.is_behind_proxy:
        laptop |= {"https_proxy": company.PROXY, "no_proxy": f"{ADDRESS},.{DOMAIN}"}
    project = shutil.copytree(PROJECT, tmp_path / PROJECT.name, ignore=shutil.ignore_patterns(".mlops-infra"))
    shown(*server.sites.command("mlops", "login", grant), env=laptop, cwd=project)
    shown(*server.sites.command("bash", FIRST_DAY), env=laptop, cwd=project)


@pytest.mark.parametrize("server", ["direct"], indirect=True)
def test_the_commands_of_the_first_tutorial(server):
    """The proof has installed the tool and the platform, so the tutorial's `init` must describe the same one."""

    def run_in(folder, command):
        command = command.replace("10.0.0.11", ADDRESS).replace("ml.example.com", DOMAIN)
        return server.as_user(f"set -e; export PATH={HOME}/mlops-proof/venv/bin:$PATH; cd {folder}; {command}")

    def platform_in(folder):
        document = YAML(typ="safe").load(server.lab.on(NAME, f"cat {HOME}/{folder}/cluster.yaml"))
        return {section: document[section] for section in ("versions", "hosts", "ingress", "ml", "workbench")}

    install, init, *administration, look, train, pull, page = indented_commands(TUTORIAL)
    assert install == "uv tool install --python 3.15 ."
    server.as_user("rm -rf empty project mlops-proof/ada.kubeconfig* mlops-key.txt; mkdir empty project")
    run_in("empty", init)
    assert platform_in("empty") == platform_in("mlops-proof")
    for command in administration:
        run_in("mlops-proof", command.replace("/media/usb", HOME))

    run_in("project", f"echo {shlex.quote(training_program())} >train.py")
    run_in("project", look)
    assert "epoch 2" in run_in("project", train)
    run_in("project", pull)
    assert server.lab.on(NAME, f"cat {HOME}/project/outputs/*/epoch") == "3"
    assert "<title>mlops</title>" in run_in("project", page + LOADS_THE_PAGE)


@pytest.mark.parametrize("server", ["proxy"], indirect=True)
def test_an_alert_leaves_through_the_proxy(server):
    before = len(server.sites.requests(host=WEBHOOKS))
    server.tool("monitoring alerts test")
    wait_for(lambda: any('"severity":"test"' in one["body"] for one in server.sites.requests(host=WEBHOOKS)[before:]))


@pytest.mark.parametrize("server", ["proxy"], indirect=True)
def test_backups_leave_through_the_proxy(server):
    """Three programs send them: boto3 on the workstation, curl on the master, and restic on the node."""

    def stored():
        return company.objects_in_bucket(server.sites)

    for send, mark in (
        (lambda: server.tool("backup etcd"), r".*\.tar\.age"),
        (lambda: server.as_root("/usr/local/lib/mlops-infra/mlops-infra-backup --now"), r".*\.tar\.age"),
        (lambda: server.tool("backup volumes"), r".*[0-9a-f]{64}"),
    ):
        before = stored()
        send()
        assert [name for name in stored() - before if re.fullmatch(mark, name)]
    assert f"CONNECT {company.CLOUD_NAME}:443" in company.proxy_log(server.sites)


def test_the_pass_is_recorded(server, request):
    selected = {item.name for item in request.session.items}
    if f"{test_the_proof_passes.__name__}[{request.node.callspec.id}]" not in selected:
        pytest.skip("only a run with the proof is recorded")
    assert not request.session.testsfailed
    record_pass(server.lab.config)
