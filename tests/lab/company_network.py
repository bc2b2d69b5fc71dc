"""A company's network on the lab's bridge: tinyproxy is the only way out, and beyond it is a cloud's bucket."""

import json
import re
import subprocess
from contextlib import contextmanager

from mlops_infra.mirror.layout import MirrorLayout

PROXY_NAME = "proxy.example.com"
PROXY_PORT = 3128
PROXY = f"http://{PROXY_NAME}:{PROXY_PORT}"
CLOUD_NAME = "s3.cloud.example.com"
CLOUD_ADDRESS = "127.0.0.2"
BUCKET = "vault"
SECRET_KEY = "the-secret-key-of-the-cloud"


@contextmanager
def proxy(sites, address):
    """Runs tinyproxy, which is only unpacked: its package would start a service on this machine."""
    folder = sites.home / "tinyproxy"
    program = folder / "usr/bin/tinyproxy"
    if not program.exists():
        folder.mkdir(exist_ok=True)
        subprocess.run(["apt-get", "download", "-qq", "tinyproxy-bin"], cwd=folder, check=True)
        subprocess.run(["dpkg", "-x", *folder.glob("*.deb"), folder], check=True)
    config = folder / "tinyproxy.conf"
    config.write_text(f"Port {PROXY_PORT}\nListen {address}\nTimeout 120\nMaxClients 200\nLogLevel Connect\n")
    with sites.daemon("proxy", [program, "-d", "-c", config], lambda: _listens(sites, f"{address}:{PROXY_PORT}")):
        yield


def proxy_log(sites):
    return (sites.home / "proxy.log").read_text()


@contextmanager
def cloud_bucket(sites):
    """Runs SeaweedFS as a cloud's S3, with a certificate of the sites' CA. The mirror must have built it."""
    folder = sites.home / "cloud"
    folder.mkdir(exist_ok=True)
    login = {"name": "backup", "credentials": [{"accessKey": "backup", "secretKey": SECRET_KEY}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [login]}))
    certificate, key = sites.ca.issue([CLOUD_NAME])
    server = [_weed(sites), "server", f"-ip={CLOUD_ADDRESS}", f"-dir={folder}", "-volume.max=50", "-s3", "-s3.port=443"]
    server += [f"-s3.config={folder}/s3.json", f"-s3.cert.file={certificate}", f"-s3.key.file={key}"]
    server += ["-master.volumeSizeLimitMB=64"]
    with sites.daemon("cloud", server, lambda: _listens(sites, f"{CLOUD_ADDRESS}:443")):
        if BUCKET not in _weed_shell(sites, "s3.bucket.list"):
            assert "created bucket" in _weed_shell(sites, f"s3.bucket.create -name {BUCKET}")
        yield


def objects_in_bucket(sites):
    """Returns the last part of each object's name."""
    return set(re.findall(r"── *(\S+)", _weed_shell(sites, f"fs.tree /buckets/{BUCKET}")))


def _weed(sites):
    return MirrorLayout(sites.mirror).products.newest("weed") / "weed"


def _weed_shell(sites, line):
    servers = (f"-master={CLOUD_ADDRESS}:9333", f"-filer={CLOUD_ADDRESS}:8888")
    return sites.run(_weed(sites), "shell", *servers, input=line, timeout=120).stdout


def _listens(sites, socket):
    return socket in sites.run("ss", "--no-header", "--listening", "--tcp", "--numeric").stdout.split()
