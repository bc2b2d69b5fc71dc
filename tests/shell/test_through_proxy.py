"""Alerts and backups leave the site through a proxy, and trust the CA that the host was given.

Alertmanager, restic, curl and tinyproxy are real. The servers beyond the proxy are a stand-in that refuses each
request, after it has written down that the request arrived over TLS.
"""

import base64
import json
import subprocess
import sys
import time

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.core import Secret
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.debian import monitoring_packages
from mlops_infra.mirror.layout import MirrorLayout
from mlops_infra.mirror.progress import say_through
from mlops_infra.operations.packed import tar_of
from mlops_infra.phases.backup import backup_phase
from mlops_infra.phases.context import BackupInputs, MonitoringInputs, PhaseContext
from mlops_infra.phases.volumes import volume_script, volume_settings
from mlops_infra.render import render
from mlops_infra.resources import File
from reference_platform import reference_cluster

pytestmark = [needs_root, pytest.mark.tools]

FAR = "far.test"
NEAR = "near.test"
SERVICE = "hook.apps"
SITE = f"""
set -e
ip link set lo up
echo 127.0.0.1 {FAR} {NEAR} {SERVICE} >>/etc/hosts
cd /tmp
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out company.crt -subj /O=company \
  -addext subjectAltName=DNS:{FAR},DNS:{NEAR},DNS:{SERVICE}
cat company.crt >>/etc/ssl/certs/ca-certificates.crt
printf 'Port 3128\\nListen 127.0.0.1\\nLogLevel Connect\\nLogFile "/tmp/proxy.log"\\n' >proxy.conf
"""
SERVER = """
import http.server, ssl

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with open("/tmp/arrived", "a") as log:
            print(self.headers["Host"], file=log)
        self.send_error(403)
    do_HEAD = do_POST = do_GET

server = http.server.ThreadingHTTPServer(("127.0.0.1", 443), Handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/tmp/company.crt", "/tmp/key")
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
OVER_SSH = "env 'no_proxy=*' 'NO_PROXY=*'"
KEYS = {f"{name}/{word}-key": Secret("key") for name in ("far", "near") for word in ("access", "secret")}


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """tinyproxy, and the Alertmanager of the lab: Debian 12's is older than every release that the platform runs."""
    folder = tmp_path_factory.mktemp("programs")
    subprocess.run(["apt-get", "download", "-qq", "tinyproxy-bin"], cwd=folder, check=True)
    packages = monitoring_packages(MirrorLayout(default_directory()).products, say_through(None))
    for package in (*folder.glob("*.deb"), *packages.glob("prometheus-alertmanager_*.deb")):
        subprocess.run(["dpkg-deb", "-x", package, folder / "root"], check=True)
    return subprocess.run(["tar", "-C", folder / "root", "-c", "usr"], check=True, capture_output=True).stdout


@pytest.fixture
def host(programs):
    box = Sandbox("dash")
    try:
        box.exchange("tar -C / -x", programs)
        box.run(SITE)
        write(box, {"tmp/server.py": SERVER, "tmp/arrived": ""})
        box.start(f"exec {sys.executable} /tmp/server.py 2>/dev/null")
        box.start("exec tinyproxy -d -c /tmp/proxy.conf")
        wait_until(lambda: all(f":{port} " in box.run("ss -ltn") for port in (443, 3128)))
        yield box
    finally:
        box.close()


def write(box, files):
    assert box.exchange("tar -C / -x", tar_of({path: text.encode() for path, text in files.items()})).rc == 0


def wait_until(is_true):
    deadline = time.monotonic() + 90
    while not is_true():
        assert time.monotonic() < deadline
        time.sleep(0.2)


def arrived(box):
    return set(box.run("cat /tmp/arrived").split())


def proxied(box):
    log = box.run("cat /tmp/proxy.log")
    return {name for name in (FAR, NEAR, SERVICE) if f"CONNECT {name}:443" in log}


def site(proxy_for, **sections):
    return reference_cluster(
        {
            "name": "site",
            "ssh": {"user": "u"},
            "hosts": {"masters": [{"name": "m1", "address": "10.0.0.1"}]},
            "host": {"http_proxy": "http://127.0.0.1:3128", "no_proxy": [NEAR], "proxy_for": proxy_for},
            **sections,
        }
    )


def site_with_buckets(proxy_for):
    login = {"bucket": "backups", "access_key": "key", "secret_key": "key"}
    copies = [{"name": name, "s3": {"endpoint": f"https://{name}.test", **login}} for name in ("far", "near")]
    return site(proxy_for, backup={"copies": copies, "volumes": {"enabled": True}, "schedule": {"enabled": True}})


BOTH_SETTINGS = pytest.mark.parametrize(("proxy_for", "expected"), [("all", {FAR}), ("downloads", set())])


@BOTH_SETTINGS
def test_backups_of_volumes(host, proxy_for, expected):
    cluster = site_with_buckets(proxy_for)
    given = BackupInputs(secrets=KEYS, volumes_password=Secret("password"))
    files = {"script": volume_script(cluster, "m1"), **volume_settings(cluster, given)}
    write(host, {f"tmp/s/{path}": text for path, text in files.items()})
    host.exchange(f"{OVER_SSH} sh /tmp/s/script /tmp/s list")
    assert arrived(host) == {FAR, NEAR}
    assert proxied(host) == expected


@BOTH_SETTINGS
def test_scheduled_copies_of_etcd(host, proxy_for, expected):
    context = PhaseContext(Secret(""), None, None, backup=BackupInputs(secrets=KEYS))
    (step,) = backup_phase(site_with_buckets(proxy_for), context).steps
    files = [one for one in step.resources if isinstance(one, File) and "/places/" in one.path]
    write(host, {one.path.removeprefix("/"): one.content for one in files})
    functions = render("backup/destinations.sh.j2", has_s3=True, put="", commit="", list="", remove="")
    script = f"settings=/etc/mlops-infra/backup cluster=site\n{functions}\n(use far; names); (use near; names)\n"
    host.exchange(f"{OVER_SSH} sh", script.encode())
    assert arrived(host) == {FAR, NEAR}
    assert proxied(host) == expected


def test_alerts(host):
    urls = {"slack": f"https://{FAR}/key", "webhook": f"https://{NEAR}/", "discord": f"https://{SERVICE}/"}
    receiver = {"name": "ops", **{channel: {"url": url} for channel, url in urls.items()}}
    secrets = {f"receiver-ops-{channel}": Secret(url) for channel, url in urls.items()}
    cluster = site("all", monitoring={"receivers": [receiver]}, access={"operator_namespaces": ["apps"]})
    context = PhaseContext(Secret(""), None, None, monitoring=MonitoringInputs(secrets=secrets))
    objects = {
        one["kind"]: one for one in monitoring_objects(cluster, context) if one["metadata"]["name"] == "alertmanager"
    }
    write(host, {"tmp/alertmanager.yml": base64.b64decode(objects["Secret"]["data"]["alertmanager.yml"]).decode()})

    # As in the pod: the host's CAs are only where the volume puts them.
    pod = objects["Deployment"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    (volume,) = (one for one in pod["volumes"] if "hostPath" in one)
    (mount,) = (one for one in container["volumeMounts"] if one["name"] == volume["name"])
    host.run(f"install -D {volume['hostPath']['path']} {mount['mountPath']} && rm {volume['hostPath']['path']}")
    variables = " ".join(f"{one['name']}={one['value']}" for one in container["env"] if "value" in one)
    flags = "--config.file=/tmp/alertmanager.yml --storage.path=/tmp/data --cluster.listen-address="
    host.start(f"exec env -i {variables} /usr/bin/prometheus-alertmanager {flags} 2>/dev/null")

    alert = json.dumps([{"labels": {"alertname": "TestAlert", "severity": "test"}}]).encode()
    send = "curl -fs --noproxy '*' -H 'Content-Type: application/json' -d @- http://127.0.0.1:9093/api/v2/alerts"
    wait_until(lambda: host.exchange(send, alert).rc == 0)
    wait_until(lambda: arrived(host) == {FAR, NEAR, SERVICE})
    assert proxied(host) == {FAR}
