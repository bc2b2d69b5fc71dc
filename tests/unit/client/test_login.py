"""Grants with real certificates. A function stands in for the platform's check."""

import base64
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from mlops_infra.client.base.login import current, home, log_in
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.render.yaml import to_yaml

KEY = Ed25519PrivateKey.from_private_bytes(bytes(32))
CA = "MLFLOW_TRACKING_SERVER_CERT_PATH"
VARIABLES = {
    "MLFLOW_TRACKING_URI": "https://mlflow.invalid",
    "MLFLOW_TRACKING_USERNAME": "ada",
    "MLFLOW_TRACKING_PASSWORD": "a b=$c",
}


def certificate(year=2999):
    name, span = x509.Name.from_rfc4514_string("CN=ada"), [datetime(one, 1, 1, tzinfo=UTC) for one in (2000, year)]
    return x509.CertificateBuilder(name, name, KEY.public_key(), 1, *span).sign(KEY, None).public_bytes(Encoding.PEM)


def grant(year=2999, key=None, variables=VARIABLES):
    key = key or KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    public, private = (base64.b64encode(one).decode() for one in (certificate(year), key))
    config = {
        "clusters": [{"name": "site", "cluster": {"certificate-authority-data": public}}],
        "users": [{"name": "ada:1", "user": {"client-certificate-data": public, "client-key-data": private}}],
        "contexts": [{"name": "site", "context": {"namespace": "team"}}],
    }
    extension = {"name": "mlops-infra", "extension": {"variables": variables, "files": {CA: certificate().decode()}}}
    return to_yaml(config | ({"extensions": [extension]} if variables else {}))


@pytest.fixture
def enter(write):
    def run(text, namespace="", ca=None, verify=lambda login: login):
        return log_in(write({"ada": text}) / "ada", namespace, ca, verify)

    return run


@pytest.mark.parametrize("text", [grant(), "\ufeff" + grant().replace("\n", "\r\n")], ids=["unix", "windows"])
def test_one_file_is_enough_and_is_kept_private(enter, text):
    assert (login := enter(text)) == current()
    assert (login.person, login.platform, login.namespace) == ("ada", "site", "team")
    assert login.variables.items() >= VARIABLES.items()
    assert not any(one.stat().st_mode & 0o077 for one in (home(), *home().rglob("*")))
    assert "a b=$c" not in repr(login)


def test_the_three_files_of_an_earlier_grant_are_copied(enter, write):
    lines = [f"export {name}='{value}'" for name, value in VARIABLES.items()]
    lines += ['export KUBECONFIG="$mlops_infra_files"/ada', f"""export {CA}="$mlops_infra_files"/'a ca.crt'"""]
    folder = write({"ada.env": "\r\n".join(["# ada's", *lines]), "a ca.crt": certificate()})
    login = enter(grant(variables=None))
    (folder / "a ca.crt").unlink()
    assert login.variables.items() >= VARIABLES.items()
    assert Path(login.variables[CA]).read_bytes() == certificate()
    with pytest.raises(ConfigError, match=r"ca\.crt cannot be read"):
        enter(grant(variables=None))


def test_a_new_login_replaces_the_earlier_one(enter, write):
    enter(grant())
    variables = enter(grant(), "other", write({"ca": certificate(2998)}) / "ca").variables
    assert json.loads(Path(variables["KUBECONFIG"]).read_bytes())["contexts"][0]["context"]["namespace"] == "other"
    assert Path(variables["AWS_CA_BUNDLE"]).read_bytes() == certificate(2998)
    assert len(list(home().glob("grant-*"))) == 1


def refuse(_):
    raise InfraError("revoked")


@pytest.mark.parametrize(
    ("given", "message"),
    [
        *(
            ({"text": text}, "not the kubeconfig")
            for text in ("", "{", grant()[:600], grant(key=b"cut"), grant().replace("context:", "other:"))
        ),
        ({"text": b"\xff"}, "not UTF-8"),
        ({"text": grant(2001)}, "expired on 2001-01-01"),
        ({"text": grant(variables=None)}, "no login for MLflow"),
        ({"text": grant(variables=VARIABLES | {"MLFLOW_TRACKING_PASSWORD": None})}, "no login for MLflow"),
        ({"text": grant(), "ca": Path(__file__)}, "not a certificate"),
        ({"text": grant(), "verify": refuse}, "revoked"),
    ],
)
def test_a_bad_grant_changes_nothing(enter, given, message):
    before = enter(grant()), set(home().rglob("*"))
    with pytest.raises(InfraError, match=message):
        enter(**given)
    assert (current(), set(home().rglob("*"))) == before


@pytest.mark.parametrize(
    ("year", "message"), [("2001", "expired"), ("soon", "cannot be read"), ('"', "cannot be read")]
)
def test_a_stored_login_is_checked(enter, year, message):
    enter(grant())
    file = home() / "login.json"
    file.write_bytes(file.read_bytes().replace(b"2999", year.encode()))
    with pytest.raises(ConfigError, match=message):
        current()
