"""A stand-in for Hugging Face's downloads of a gated model, in the lab's network.

Like the hub it wants a token over TLS, and sends the caller to another server, which refuses that token. The files are
those of the lab's mirror.
"""

import ssl
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ruamel.yaml import YAML

from mlops_infra.lab.enter import enter_lab_network

PORT, TOKEN = 9443, "hf_of-the-lab"


def write_certificate(folder, address):
    """Writes hub.crt, which is its own CA, and hub.key."""
    names = ("-subj", "/CN=hub", "-addext", f"subjectAltName=IP:{address}")
    usage = ("-addext", "keyUsage=critical,digitalSignature,keyCertSign")
    request = ("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, *usage)
    subprocess.run([*request, "-keyout", "hub.key", "-out", "hub.crt"], cwd=folder, capture_output=True, check=True)


@contextmanager
def gated_hub(lab, address):
    """Needs the certificate beside cluster.yaml."""
    mirror = YAML(typ="safe").load(lab.state / "overlay.yaml")["workbench"]["hf_endpoint"]
    command = [sys.executable, __file__, address, mirror]
    with subprocess.Popen(command, cwd=lab.config.parent, env=lab.environment, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout.readline(), "the hub has not started"
            yield
        finally:
            server.kill()


def redirecting(address, port, *, authorization, to):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(302 if self.headers.get("Authorization") == authorization else 401)
            self.send_header("Location", to + self.path)
            self.end_headers()

    return ThreadingHTTPServer((address, port), Handler)


def main(address, mirror):
    enter_lab_network()
    files = redirecting(address, 0, authorization=None, to=mirror)
    threading.Thread(target=files.serve_forever, daemon=True).start()
    hub = redirecting(address, PORT, authorization=f"Bearer {TOKEN}", to=f"http://{address}:{files.server_port}")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("hub.crt", "hub.key")
    hub.socket = tls.wrap_socket(hub.socket, server_side=True)
    sys.stdout.write("listening\n")
    sys.stdout.flush()
    hub.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
