"""The container that installs Grafana's plugin for logs, run against a local server."""

import hashlib
import io
import os
import subprocess
import sys
import tarfile
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from company_ca import make_ca, serve_tls
from mlops_infra.addons.monitoring.grafana import LOG_PLUGIN
from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.addons.monitoring.programs import log_plugin
from mlops_infra.core import Secret
from mlops_infra.pod.shipping import FOLDER
from shipped import write_volume

NEW = {"versions": {"grafana": "12.4.15"}, "logging": {"store": "victorialogs"}}


def archive():
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        program = tarfile.TarInfo("victoriametrics-logs-datasource/backend")
        program.mode = 0o755
        tar.addfile(program)
    return packed.getvalue()


ARCHIVE = archive()


class Mirror(BaseHTTPRequestHandler):
    """Its first answer is an error."""

    def do_GET(self):
        if not getattr(self.server, "has_failed", False):
            self.server.has_failed = True
            self.send_error(503)
            return
        is_known = self.headers["Authorization"] == "Basic bzpw" and self.path == f"/files/{LOG_PLUGIN.mirror_path}"
        self.send_response(200 if is_known else 401)
        self.end_headers()
        self.wfile.write(ARCHIVE if is_known else b"")


@pytest.fixture
def mirror():
    with HTTPServer(("127.0.0.1", 0), Mirror) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def installer(cluster, context):
    found = {(o["kind"], o["metadata"]["name"]): o for o in monitoring_objects(cluster, context)}
    (container,) = found["Deployment", "grafana"]["spec"]["template"]["spec"]["initContainers"]
    return container


@pytest.mark.parametrize(
    ("login", "content", "said"),
    [("o:p", ARCHIVE, ""), ("o:p", b"another", "not the pinned"), ("o:x", ARCHIVE, "401")],
    ids=["pinned", "changed", "wrong login"],
)
def test_only_the_pinned_archive_is_installed_and_grafana_starts_anyway(
    make, context, mirror, tmp_path, login, content, said
):
    cluster = make(**NEW, mirrors={"files": f"http://{mirror}/files/"})
    container = installer(cluster, replace(context, mirror_logins={mirror: Secret(login)}))
    (variable,) = container["env"]
    assert login not in str(container)
    url, pinned, _ = container["args"]
    assert pinned == LOG_PLUGIN.sha256
    command = [sys.executable, log_plugin.__file__, url, hashlib.sha256(content).hexdigest(), tmp_path]
    done = subprocess.run(command, env={variable["name"]: login}, capture_output=True, text=True, check=True)
    assert said in done.stdout
    assert os.access(tmp_path / "victoriametrics-logs-datasource/backend", os.X_OK) is (not said)


def test_without_a_mirror_it_uses_the_proxy(make, context):
    container = installer(make(**NEW, host={"http_proxy": "http://proxy.example.com:3128"}), context)
    assert LOG_PLUGIN.url in container["args"]
    assert container["env"] == [{"name": "https_proxy", "value": "http://proxy.example.com:3128"}]


def test_it_trusts_the_ca_of_the_site(make, context, tmp_path):
    ca = make_ca()
    site = replace(context, texts={"workbench.ca_file": ca.pem})
    found = {(o["kind"], o["metadata"]["name"]): o for o in monitoring_objects(make(**NEW), site)}
    pod = found["Deployment", "grafana"]["spec"]["template"]["spec"]
    (volume,) = (volume["configMap"] for volume in pod["volumes"] if volume["name"] == "programs")
    write_volume(volume, found["ConfigMap", volume["name"]], tmp_path)
    (container,) = pod["initContainers"]
    variables = {entry["name"]: entry["value"].replace(FOLDER, str(tmp_path)) for entry in container["env"]}
    _, option, code = container["command"]
    with serve_tls(ca, tmp_path, ARCHIVE) as url:
        arguments = [url, hashlib.sha256(ARCHIVE).hexdigest(), tmp_path / "plugins"]
        command = [sys.executable, option, code.replace(FOLDER, str(tmp_path)), *arguments]
        subprocess.run(command, env=variables, check=True)
    assert (tmp_path / "plugins/victoriametrics-logs-datasource/backend").exists()
