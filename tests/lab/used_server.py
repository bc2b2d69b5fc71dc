"""A lab host as a team has used it: Debian's Docker with containers, foreign apt sources, and a data disk.

As a script it starts such a lab in a directory, and leaves it running:

    export MLOPS_INFRA_LAB_INSTANCE=u MLOPS_INFRA_TEST_PLATFORM=DIRECTORY/cluster.yaml
    python tests/lab/used_server.py DIRECTORY
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ml_site import DOMAIN
from platform_lab import MAIN, PlatformLab, wait_for

from mlops_infra.addons.gpu.driver import TOOLKIT
from mlops_infra.lab.overlay import APT_PORT
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.apt_repository import packages_index
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.debian import closure
from mlops_infra.mirror.progress import say_through
from reference_platform import pinned_text

HOST = "master-1"
ADDRESS = "10.110.190.11"
MIRROR = f"http://10.110.190.1:{APT_PORT}"
PORT = 8088
"""The container `web` publishes it."""
PAGE = "the work of the team"
PACKAGES = ("docker.io", "docker-cli", "busybox-static")
SERVE = "httpd -f -p 80 -h /www"
CONFIG = f"""\
name: used
versions: {{kubernetes: "1.34.3"}}
ssh: {{user: ubuntu}}
hosts:
  masters:
    - {{name: {HOST}, address: {ADDRESS}, taints: [], gpu: nvidia}}
compact: true
lb: {{on_master: true}}
ingress: {{domain: {DOMAIN}}}
storage: {{path: /data/volumes}}
ml: {{tracking: true, volume: 10Gi}}
workbench: {{enabled: true}}
backup: {{nowhere: true}}
security: {{firewall: true}}
metallb: {{enabled: false}}
monitoring: {{enabled: false}}
metrics: {{enabled: false}}
"""

# A stand-in for a second disk: a folder of the lab's ext4 disk, which is another file system than the host's root.
_DATA_DISK = """set -e; mkdir -p /var/lib/containerd/data-disk /data /etc/docker
echo '/var/lib/containerd/data-disk /data none bind' >>/etc/fstab; mount /data
echo '{"data-root": "/data/docker", "features": {"cdi": true}}' >/etc/docker/daemon.json"""
_OUR_REPOSITORY = f"""cat >/etc/apt/sources.list.d/site-mirror.sources <<END
Types: deb
URIs: {MIRROR}/apt/trixie
Suites: ./
Signed-By: /usr/share/keyrings/site-mirror.asc
END"""
_CONTAINERS = f"""set -e; mkdir -p /var/tmp/image/bin; cp /usr/bin/busybox /var/tmp/image/bin
for name in sh httpd wget cat; do ln -sf busybox /var/tmp/image/bin/$name; done
tar -C /var/tmp/image -c . | docker import - team/busybox
docker network create team
docker run --rm -v pages:/www team/busybox sh -c 'echo {PAGE} >/www/index.html'
docker run -d --name web --restart always --network team -p {PORT}:80 -v pages:/www team/busybox {SERVE}"""
_POLLER = """import json, select, sys, time, urllib.request
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
answers, is_last = [], False
while not is_last:
    is_last = bool(answers and select.select([sys.stdin], [], [], 0.25)[0])
    try:
        answers.append(opener.open(sys.argv[1], timeout=10).read().decode().strip())
    except OSError as error:
        answers.append(f"{time.strftime('%X')} {error}")
    if len(answers) == 1:
        print("started", flush=True)
print(json.dumps(answers))"""


def repository(lab: PlatformLab) -> Path:
    """The directory of the team's own apt repository."""
    return default_directory() / "files" / f"used-server-{lab.instance}"


def start(lab: PlatformLab) -> None:
    """Starts the host, with the older stand-in for NVIDIA's driver."""
    lab.config.write_text(pinned_text(CONFIG))
    lab("lab", "up", "--install", "--yes", "--minimal-mirror", timeout=5000)


def use(lab: PlatformLab) -> None:
    """Does to the bare host what the team has done."""
    served = repository(lab)
    shutil.rmtree(served, ignore_errors=True)
    served.mkdir()
    for deb in closure("trixie", Cache(default_directory().parent / "tests"), say_through(None), PACKAGES).glob(
        "*.deb"
    ):
        os.link(deb, served / deb.name.replace("%3a", "."))
    (served / "Packages").write_text(packages_index(served))
    key = (lab.state / "apt-key.asc").read_text()
    lab.on(HOST, f"cat >/usr/share/keyrings/site-mirror.asc <<'END'\n{key}\nEND\n{_OUR_REPOSITORY}")
    lab.on(HOST, f"echo 'deb [trusted=yes] {MIRROR}/files/{served.name} ./' >/etc/apt/sources.list.d/team.list")
    lab.on(HOST, _DATA_DISK)
    install = f"DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends install {' '.join(PACKAGES)}"
    lab.on(HOST, f"apt-get -q update && {install} {TOOLKIT}")
    describe_gpus(lab)
    lab.on(HOST, _CONTAINERS)


def describe_gpus(lab: PlatformLab) -> None:
    """Writes Docker's CDI file: a stand-in for nvidia-cdi-refresh.service, which the lab's toolkit lacks."""
    lab.on(HOST, "nvidia-ctk cdi generate --output /run/cdi/nvidia.yaml")


def publish_containerd(lab: PlatformLab) -> str:
    """Publishes the installed containerd under a later version, as a stand-in for its update. Returns that version."""
    served = repository(lab)
    version = lab.on(HOST, "dpkg-query -W -f '${Version}' containerd") + "+1"
    unpacked = served / "unpacked"
    subprocess.run(["dpkg-deb", "-R", next(served.glob("containerd_*.deb")), unpacked], check=True)
    subprocess.run(["sed", "-i", f"s/^Version: .*/Version: {version}/", unpacked / "DEBIAN/control"], check=True)
    subprocess.run(["dpkg-deb", "-Znone", "-b", unpacked, served / "containerd-update.deb"], check=True)
    shutil.rmtree(unpacked)
    (served / "Packages").write_text(packages_index(served))
    return version


@contextmanager
def polled(lab: PlatformLab) -> Iterator[list[str]]:
    """Asks `web` from another machine, from before the block until after it. The list then has all answers."""
    command = [sys.executable, "-c", MAIN, "lab", "run", "--", sys.executable, "-c", _POLLER]
    answers: list[str] = []
    with subprocess.Popen(
        [*command, f"http://{ADDRESS}:{PORT}/"],
        env=lab.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as poller:
        assert poller.stdout.readline() == "started\n"
        yield answers
        answers += json.loads(poller.communicate()[0])


def check_docker(lab: PlatformLab) -> None:
    """Asserts that new containers and networks work, beside those that the team has."""
    run = "docker run --rm"
    fetch = "team/busybox wget -q -T 10 -O -"
    assert lab.on(HOST, f"{run} --network team {fetch} http://web/").strip() == PAGE
    assert lab.on(HOST, f"{run} {fetch} http://{ADDRESS}:{PORT}/").strip() == PAGE
    # The mirror has no route to Docker's networks, so its answer shows forwarding and NAT.
    assert "docker.io" in lab.on(HOST, f"{run} {fetch} {MIRROR}/files/{repository(lab).name}/Packages")
    library = "/usr/lib/x86_64-linux-gnu/nvidia/current/libcuda.so.1"
    lab.on(HOST, f"{run} --device nvidia.com/gpu=1 team/busybox cat /dev/nvidia1 {library} >/dev/null")
    lab.on(HOST, "docker network create new")
    try:
        lab.on(HOST, f"docker run -d --name new --network new -p 8089:80 -v pages:/www team/busybox {SERVE}")
        wait_for(lambda: PAGE in lab.on(HOST, f"{run} --network new {fetch} http://new/", check=False), 30)
        assert PAGE in lab("lab", "run", "--", "curl", "-sS", "-m", "10", "--noproxy", "*", f"http://{ADDRESS}:8089/")
    finally:
        lab.on(HOST, "docker rm -f new; docker network rm new")


if __name__ == "__main__":
    directory = Path(sys.argv[1]).absolute()
    directory.mkdir(exist_ok=True)
    kept = PlatformLab(directory / "cluster.yaml", os.environ.get("MLOPS_INFRA_LAB_INSTANCE", ""))
    start(kept)
    use(kept)
