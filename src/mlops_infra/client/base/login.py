"""The grant with which `mlops` works, kept in the user's configuration folder."""

from __future__ import annotations

import base64
import json
import os
import shlex
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import typer

from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.pod.contract.names import INSIDE
from mlops_infra.pod.contract.order import Inside
from mlops_infra.pod.contract.run_login import present_login

NEW_GRANT = "Ask your administrator for a file from `mlops-infra access kubeconfig`, then run: mlops login FILE"
_BESIDE = "$mlops_infra_files/"


def home() -> Path:
    return Path(os.environ.get("MLOPS_HOME") or typer.get_app_dir("mlops")).absolute()


def ca_copy() -> Path:
    """Returns a path of the platform's CA that the next login keeps, for commands that people save."""
    return home() / "platform-ca.crt"


@dataclass(frozen=True, slots=True)
class Login:
    """A grant. Its `variables` are those of kubectl, MLflow and the AWS clients. A viewer may have no namespace."""

    person: str
    platform: str
    namespace: str
    expires: str
    variables: dict[str, str] = field(repr=False)

    @property
    def team(self) -> str:
        return self.variables.get("MLFLOW_WORKSPACE", "")

    @property
    def mlflow_url(self) -> str:
        """MLflow's address outside the cluster."""
        outer = outer_run()
        return outer.mlflow_url if outer else self.variables["MLFLOW_TRACKING_URI"]

    def refuse_expired(self) -> None:
        if datetime.fromisoformat(self.expires) < datetime.now(UTC):
            raise ConfigError(f"The grant of {self.person} expired on {self.expires[:10]}", remedy=NEW_GRANT)


def outer_run() -> Inside | None:
    """Returns the run in which this process works, if that has asked for `mlops`."""
    text = os.environ.get(INSIDE)
    return Inside.from_json(text) if text else None


def _login_of(outer: Inside) -> Login:
    """Returns the login of a run. Without a kubeconfig its session takes the pod's service account."""
    wanted = ("MLFLOW_TRACKING_",) if outer.has_own_store else ("MLFLOW_TRACKING_", "AWS_")
    variables = {name: value for name, value in present_login().items() if name.startswith(wanted)}
    if outer.team:
        variables["MLFLOW_WORKSPACE"] = outer.team
    return Login(
        outer.person,
        "this platform",
        os.environ["MLOPS_NAMESPACE"],
        datetime.max.replace(tzinfo=UTC).isoformat(),
        variables,
    )


def current() -> Login:
    if outer := outer_run():
        return _login_of(outer)
    try:
        login = Login(**json.loads((home() / "login.json").read_text("utf-8")))
        login.refuse_expired()
    except FileNotFoundError:
        raise ConfigError("You are not logged in", remedy=NEW_GRANT) from None
    except (OSError, ValueError, TypeError) as error:
        raise ConfigError(f"The login in {home()} cannot be read: {error}", remedy="mlops login FILE") from None
    return login


def stored_password() -> str:
    """Returns the password for MLflow of the last login, also if that has expired. It is empty without one."""
    try:
        return str(json.loads((home() / "login.json").read_text("utf-8"))["variables"]["MLFLOW_TRACKING_PASSWORD"])
    except (OSError, ValueError, LookupError, TypeError):
        return ""


def log_in(file: Path, namespace: str, ca: Path | None, verify: Callable[[Login], Login]) -> Login:
    """Stores a grant. The earlier one stays unless `verify` accepts the new one."""
    home().mkdir(mode=0o700, parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix="grant-", dir=home()))
    try:
        login = _unpack(file, folder, namespace, ca)
        login.refuse_expired()
        login = verify(login)
        Path(_write(folder / "login.json", json.dumps(asdict(login)))).replace(home() / "login.json")
    except BaseException:
        shutil.rmtree(folder)
        raise
    if trusted := login.variables.get("MLFLOW_TRACKING_SERVER_CERT_PATH"):
        shutil.copy(trusted, ca_copy())
    for earlier in home().glob("grant-*/api.key"):
        if earlier.parent != folder:
            shutil.rmtree(earlier.parent)
    return login


def _unpack(file: Path, folder: Path, namespace: str, ca: Path | None) -> Login:
    import ssl

    from cryptography import x509
    from ruamel.yaml import YAML
    from ruamel.yaml.error import YAMLError

    try:
        config = YAML(typ="safe").load(_read(file))
        (cluster,), (user,), (context,) = config["clusters"], config["users"], config["contexts"]
        given = {entry["name"]: entry["extension"] for entry in config.get("extensions") or ()}.get("mlops-infra")
        # As files, because Python's TLS reads a key from nothing else.
        for part, key, name in (
            (cluster["cluster"], "certificate-authority", "api-ca.crt"),
            (user["user"], "client-certificate", "api.crt"),
            (user["user"], "client-key", "api.key"),
        ):
            part[key] = _write(folder / name, base64.b64decode(part.pop(f"{key}-data")).decode())
        expires = x509.load_pem_x509_certificate((folder / "api.crt").read_bytes()).not_valid_after_utc
        ssl.create_default_context(cafile=folder / "api-ca.crt").load_cert_chain(
            folder / "api.crt", folder / "api.key", ""
        )
        person, platform = user["name"].partition(":")[0], cluster["name"]
        namespace = context["context"]["namespace"] = namespace or context["context"].get("namespace", "")
        given = given or _beside(file)
        texts = {name: str(text) for name, text in given["files"].items() if name.isidentifier()}
        variables = {name: str(value) for name, value in given["variables"].items() if name.isidentifier() and value}
    except (YAMLError, LookupError, TypeError, ValueError, AttributeError, ssl.SSLError):
        raise ConfigError(f"{file} is not the kubeconfig of a grant", remedy=NEW_GRANT) from None
    if not all(f"MLFLOW_TRACKING_{part}" in variables for part in ("URI", "USERNAME", "PASSWORD")):
        raise ConfigError(f"{file} has no login for MLflow, and neither has {file.name}.env", remedy=NEW_GRANT)
    if ca:
        texts |= dict.fromkeys(("MLFLOW_TRACKING_SERVER_CERT_PATH", "AWS_CA_BUNDLE"), _read(ca))
    if (trusted := texts.get("MLFLOW_TRACKING_SERVER_CERT_PATH")) is not None:
        try:
            x509.load_pem_x509_certificates(trusted.encode())
        except ValueError:
            raise ConfigError(f"The CA of {ca or file} is not a certificate in PEM format") from None
    texts["KUBECONFIG"] = json.dumps({**config, "extensions": []})
    variables |= {name: _write(folder / name.lower(), text) for name, text in texts.items()}
    return Login(person, platform, namespace, expires.isoformat(), variables)


def _beside(kubeconfig: Path) -> dict[str, Any]:
    """Returns the logins of a grant that has them only in FILE.env."""
    path = kubeconfig.with_name(f"{kubeconfig.name}.env")
    lines = _read(path).splitlines() if path.exists() else ()
    found = dict(shlex.split(line)[1].split("=", 1) for line in lines if line.startswith("export "))
    found.pop("KUBECONFIG", None)
    files = {name: value.removeprefix(_BESIDE) for name, value in found.items() if value.startswith(_BESIDE)}
    return {"variables": found, "files": {name: _read(path.with_name(file)) for name, file in files.items()}}


def _read(path: Path) -> str:
    try:
        return read_text(path, 2**20)
    except Unreadable as error:
        raise ConfigError(f"{path} {error}") from None


def _write(path: Path, text: str) -> str:
    path.touch(0o600)
    path.write_text(text, "utf-8")
    return str(path)
