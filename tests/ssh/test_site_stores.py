"""The login to a site's own PostgreSQL through a real sshd. test_ml_garage.py has the login to S3."""

import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import pytest

from mlops_infra.addons.ml.shared import Stores
from mlops_infra.addons.ml.site_stores import login_findings
from mlops_infra.core import Secret
from mlops_infra.phases.context import PhaseContext
from reference_platform import reference_cluster

from .conftest import Site

USER, PASSWORD = "ml@server.1", "it's a pass=word"


@pytest.fixture(scope="module")
def server(sshd):
    """The port, and the certificate for 127.0.0.1."""
    if not (programs := sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))):
        pytest.skip("no PostgreSQL: apt-get install postgresql")
    home, programs = Path(tempfile.mkdtemp()), programs[-1].parent
    shutil.chown(home, "nobody")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    def run(*words):
        subprocess.run(words, cwd=home, user="nobody", check=True, stdout=subprocess.DEVNULL)

    run(programs / "initdb", "--no-sync", "-U", "admin", "--auth-local=trust", "--auth-host=scram-sha-256", "data")
    names = ("-subj", "/CN=db", "-addext", "subjectAltName=IP:127.0.0.1")
    files = ("-keyout", "data/server.key", "-out", "data/server.crt")
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, *files)
    run(programs / "pg_ctl", "start", "-D", "data", "-l", "log", "-o", f"-l -h 127.0.0.1 -p {port} -k {home}")
    try:
        sql = (f'CREATE USER "{USER}" PASSWORD $${PASSWORD}$$', f'CREATE DATABASE ml OWNER "{USER}"')
        run(programs / "psql", "-h", home, "-p", str(port), "-U", "admin", "postgres", *(f"-c{one}" for one in sql))
        yield port, (home / "data/server.crt").read_text()
    finally:
        run(programs / "pg_ctl", "stop", "-D", "data", "-m", "immediate")
        shutil.rmtree(home)


def findings(site, server, password=PASSWORD, *, has_ca=True, **changes):
    database = {"address": "127.0.0.1", "port": server[0], "name": "ml", "user": USER, "password": password, **changes}
    hosts = {"masters": [{"name": "m", "address": "10.0.0.1"}]}
    ml = {"tracking": True, "database": database}
    cluster = reference_cluster({"name": "a", "ssh": {"user": "u"}, "hosts": hosts, "ml": ml})
    texts = {"ml.database.ca_file": server[1]} if has_ca else {}
    context = PhaseContext(Secret("s"), bytes, bytes, secrets={"ml-database": Secret(password)}, texts=texts)
    return list(login_findings(Stores(cluster, context), "m", site.transport().connect(site.target).forward))


@pytest.mark.parametrize("has_ca", [True, False])
def test_a_good_login_has_no_finding(site, server, has_ca):
    assert findings(site, server, has_ca=has_ca) == []


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"password": "wrong"}, "password authentication failed"),
        ({"name": "missing"}, "does not exist"),
    ],
)
def test_what_the_pods_could_not_do_is_refused(site, server, changes, said):
    (found,) = findings(site, server, **changes)
    assert found.severity == "refuse" and said in found.brief


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"address": "localhost"}, "certificate verify failed"),
        ({"port": 1}, "connection is refused"),
        ({"name": "postgres"}, "may not create tables"),
    ],
)
def test_what_may_not_stop_the_pods_is_a_warning(site, server, changes, said):
    (found,) = findings(site, server, **changes)
    assert found.severity == "warn" and said in found.brief


def test_an_sshd_that_does_not_forward_proves_nothing(sshd_factory, server, tmp_path):
    site = Site(sshd_factory("AllowTcpForwarding no"), tmp_path)
    (found,) = findings(site, server)
    site.transports[0].close()
    assert found.severity == "warn" and "does not forward" in found.brief
