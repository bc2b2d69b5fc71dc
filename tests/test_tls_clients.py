"""All our clients verify with `client_context`, and accept the CAs that curl accepts. The servers are real."""

import ast
import hashlib
import json
import ssl
import sys
from pathlib import Path
from urllib.error import URLError
from urllib.request import urlopen

import certifi
import pytest
import truststore

from company_ca import FAULTS, make_ca, make_server_certificate, serve_tls
from mlops_infra.app.backup.s3 import S3CopyStore
from mlops_infra.app.user_files.tls import check_ca_file
from mlops_infra.client.base import failures
from mlops_infra.client.serving import model_files
from mlops_infra.common import tls
from mlops_infra.core import Secret
from mlops_infra.errors import InfraError
from mlops_infra.model.sections.backup import S3Destination
from mlops_infra.pod.common import s3
from mlops_infra.pod.common.web import RequestError, Server
from mlops_infra.pod.node_cache import weights
from mlops_infra.render import catalogue

SOURCE = Path(tls.__file__).parents[1]
CONTEXT_OPTIONS = {
    "urlopen": "context",
    "HTTPSConnection": "context",
    "HTTPSHandler": "context",
    "PoolManager": "ssl_context",
    "ProxyManager": "ssl_context",
    "pg8000.native.Connection": "ssl_context",
    **{f"httpx.{name}": "verify" for name in ("Client", "AsyncClient", "get", "head", "post", "request", "stream")},
}
"""The functions that connect, each with its parameter for a context."""
OWN_CONTEXTS = ("create_default_context", "SSLContext", "urlretrieve", "boto3.client")
EXCEPTIONS = {
    "common/tls.py": "it makes the context",
    "pod/common/connections.py": "its callers give it the context",
    "addons/ml/programs/server/admin.py": "plain HTTP to MLflow, and boto3 as MLflow uses it",
    "addons/ml/programs/server/freeing.py": "boto3 as MLflow uses it",
    "addons/queue/programs/webhooks.py": "a server",
    "app/backup/s3.py": "s3_tls.py replaces the context of boto3",
    "app/smoke/from_workstation.py": "it asks only whether the ingress answers",
    "app/user_files/chain.py": "it checks files, and connects to nothing",
    "builds/stand_ins/elk.py": "plain HTTP",
    "client/base/login.py": "it checks files, and connects to nothing",
    "doctor/outside.py": "it reads a certificate that it does not trust",
    "lab/poll.py": "it asks only whether a server answers",
}


def bypasses(source):
    """Yields each call that would verify a server without `client_context`."""
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.Call):
            continue
        called = ast.unparse(node.func)
        names = {called, called.rpartition(".")[2]}
        options = {CONTEXT_OPTIONS[name] for name in names & CONTEXT_OPTIONS.keys()}
        lacks_option = options and not options & {keyword.arg for keyword in node.keywords}
        lacks_handler = "build_opener" in names and "HTTPSHandler" not in ast.unparse(node)
        has_other_context = options and "client_context" not in source
        if lacks_option or lacks_handler or has_other_context or names & set(OWN_CONTEXTS):
            yield f"line {node.lineno}: {called}"


@pytest.mark.parametrize(
    "line",
    ["urllib.request.urlopen(url)", "httpx.Client(verify=True)", "build_opener(Own)", "ssl.create_default_context()"],
)
def test_a_bypass_is_found(line):
    assert len(list(bypasses(line))) == 1


def test_no_client_bypasses_our_context():
    found = {}
    for path in SOURCE.rglob("*.py"):
        source = path.read_text("utf-8")
        may_connect = any(word in source for word in ("urllib", "http.client", "httpx", "ssl", "boto3", "pg8000"))
        if may_connect and (calls := list(bypasses(source))):
            found[path.relative_to(SOURCE).as_posix()] = calls
    assert {name: found[name] for name in found.keys() - EXCEPTIONS} == {}, "Use mlops_infra.common.tls.client_context."
    assert EXCEPTIONS.keys() <= found.keys()


@pytest.fixture(autouse=True)
def _without_the_shells_settings(monkeypatch):
    """Takes away the CAs and proxies of the developer's shell."""
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("no_proxy", "127.0.0.1")


MODEL = json.dumps({"sha": "a" * 40, "siblings": []}).encode()


def by_pod_server(url, _):
    return Server(url).get_once("/")


def by_pod_bucket(url, _):
    login = {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
    return s3.Bucket("bucket", login, 0).read_part(s3.Entry("key", "etag", len(MODEL)), 0, len(MODEL))


def by_weights(url, _):
    with weights._open(url, 0, 100) as answer:
        return answer.read()


def by_hub(url, _):
    return json.dumps(model_files._description(url, "org/name", "main", "")).encode()


def by_catalogue(url, folder):
    item = catalogue.Artifact("name", "1", url, hashlib.sha256(MODEL).hexdigest(), "name")
    return catalogue.fetch(item, None, folder / "cache")


def by_backups(url, folder):
    place = S3Destination(endpoint=url, bucket="bucket", access_key={"env": "A"}, secret_key={"env": "A"})
    store = S3CopyStore("cloud", place, Secret("a"), Secret("b"), folder)
    store._client.meta.events.register_first("needs-retry.s3", raise_at_once)
    with store._explained("read"):
        return store._client.get_object(Bucket="bucket", Key="key")["Body"].read()


@pytest.mark.parametrize("port", [40312, 40412])
def test_a_port_is_not_read_as_the_status_of_an_answer(port, tmp_path):
    url = f"https://127.0.0.1:{port}"
    place = S3Destination(endpoint=url, bucket="bucket", access_key={"env": "A"}, secret_key={"env": "A"})
    store = S3CopyStore("cloud", place, Secret("a"), Secret("b"), tmp_path)
    with pytest.raises(InfraError) as caught, store._explained("read"):
        raise OSError(f"Could not connect to the endpoint URL: {url}")
    assert "cannot be reached" in caught.value.cause


def raise_at_once(caught_exception, **_):
    if caught_exception:
        raise caught_exception


CLIENTS = (by_pod_server, by_pod_bucket, by_weights, by_hub, by_catalogue, by_backups)
CAS = {"as Zscaler's": make_ca(*FAULTS[:2]), "an intermediate": make_ca(issuer=make_ca())}


def trust(ca, folder, monkeypatch):
    (folder / "ca.crt").write_text(ca.pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(folder / "ca.crt"))


@pytest.mark.parametrize("ca", CAS)
@pytest.mark.parametrize("client", CLIENTS)
def test_a_companys_ca_is_accepted(client, ca, tmp_path, monkeypatch):
    trust(CAS[ca], tmp_path, monkeypatch)
    with serve_tls(CAS[ca], tmp_path, MODEL) as url:
        assert client(url, tmp_path) == MODEL


@pytest.mark.parametrize("wrong", ["CA", "name"])
@pytest.mark.parametrize("client", CLIENTS)
def test_a_wrong_certificate_is_refused(client, wrong, tmp_path, monkeypatch):
    ca = make_ca()
    trust(make_ca() if wrong == "CA" else ca, tmp_path, monkeypatch)
    address = "127.0.0.2" if wrong == "name" else "127.0.0.1"
    with serve_tls(ca, tmp_path, MODEL, address) as url, pytest.raises((InfraError, RequestError, OSError)) as caught:
        client(url, tmp_path)
    assert tls.REFUSED in f"{caught.value} {getattr(caught.value, 'details', '')}"
    if isinstance(caught.value, InfraError):
        assert "company" in f"{caught.value.cause} {caught.value.remedy}"


def test_the_cas_of_linux_count_although_this_python_has_its_own(tmp_path, monkeypatch):
    ca = make_ca()
    (tmp_path / "bundle").write_text(ca.pem)
    monkeypatch.setattr(tls, "_SYSTEM_BUNDLES", (tmp_path / "missing", tmp_path / "bundle"))
    with serve_tls(ca, tmp_path, MODEL) as url:
        assert by_catalogue(url, tmp_path) == MODEL


def test_a_named_ca_is_the_only_one(tmp_path, monkeypatch):
    ca = make_ca()
    trust(ca, tmp_path, monkeypatch)
    with serve_tls(ca, tmp_path) as url, pytest.raises(URLError, match=tls.REFUSED):
        urlopen(url, context=tls.client_context(ca_text=make_ca().pem))


@pytest.mark.parametrize("system", ["darwin", "win32"])
def test_a_laptop_uses_its_own_trust_store_unless_cas_are_named(system, monkeypatch):
    """Only the choice is tested: on Linux, truststore asks OpenSSL."""
    monkeypatch.setattr(sys, "platform", system)
    context = tls.client_context()
    assert type(context) is truststore.SSLContext
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    assert type(tls.client_context(ca_text=make_ca().pem)) is ssl.SSLContext


def test_a_refusal_by_macos_is_explained_like_one_by_openssl(monkeypatch):
    def refuse(*_, **__):
        raise ssl.SSLCertVerificationError("“Company Root” certificate is not trusted")

    server = Server("https://127.0.0.1")
    monkeypatch.setattr("urllib3.connection.HTTPSConnection.connect", refuse)
    with pytest.raises(RequestError) as caught:
        server.get_once("/")
    assert "--ca" in failures.explained(caught.value).remedy


def warnings_of(text, keys=("workbench", "ca_file")):
    found = list(check_ca_file(keys, "ca.crt", text.encode()))
    assert all(finding.warning for finding in found)
    return [f"{finding.message} {finding.hint}" for finding in found]


@pytest.mark.parametrize("fault", FAULTS)
def test_validate_names_a_ca_that_the_python_of_runs_refuses(fault, tmp_path):
    ca = make_ca(fault)
    with serve_tls(ca, tmp_path) as url, pytest.raises(URLError, match=tls.REFUSED):
        urlopen(url, context=ssl.create_default_context(cadata=ca.pem))
    (warning,) = warnings_of(ca.pem)
    assert f"({fault})" in warning
    assert "--python 3.12" in warning
    assert warnings_of(ca.pem, ("ml", "s3", "ca_file")) == []


def test_validate_accepts_what_that_python_accepts(tmp_path):
    root = make_ca()
    intermediate = make_ca(issuer=root)
    with serve_tls(intermediate, tmp_path) as url:
        urlopen(url, context=ssl.create_default_context(cadata=root.pem + intermediate.pem)).close()
    assert warnings_of(root.pem + intermediate.pem) == []
    assert warnings_of(make_server_certificate(None).pem) == []


def test_validate_names_a_missing_root():
    (warning,) = warnings_of(CAS["an intermediate"].pem)
    assert "Python 3.12 or earlier" in warning


def test_validate_looks_past_the_public_cas_in_a_bundle():
    public = Path(certifi.where()).read_text()
    ca = CAS["as Zscaler's"]
    assert warnings_of(public) == []
    (warning,) = warnings_of(public + ca.pem)
    assert ca.certificate.subject.rfc4514_string() in warning
