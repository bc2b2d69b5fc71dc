"""Logs in to the site's own PostgreSQL and S3 through a node, with the settings that the pods will get."""

from __future__ import annotations

import http.client
import re
import socket
import ssl
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from functools import partial
from urllib.parse import quote, urlsplit

import pg8000.native

from mlops_infra.addons.ml.shared import Stores
from mlops_infra.common.s3_signature import signed
from mlops_infra.common.tls import client_context
from mlops_infra.errors import InfraError
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["login_findings"]

Connect = Callable[[str, int], socket.socket]
_MAY_CREATE = "SELECT coalesce(has_schema_privilege(current_schema(), 'CREATE'), false)"
_WRONG_S3 = re.compile("InvalidAccessKeyId|SignatureDoesNotMatch|NoSuchBucket|Invalid signature|No such key")
"""The last two are Garage's messages: its code for a wrong login is AccessDenied, as for a missing right."""


class _RefusedError(Exception):
    """The store has answered, and will not serve the pods."""


def login_findings(stores: Stores, node: str, connect: Connect) -> Iterator[PreflightFinding]:
    """A refusal for a wrong login, or a missing bucket or database. All else is a warning, because pods may work all
    the same: they resolve the names of Services, have other CAs and clocks, follow redirects and try again."""
    ml, texts = stores.cluster.ml, stores.context.texts
    logins: dict[str, Callable[[], None]] = {}
    if ml.database and ml.needs_database:
        logins["ml.database"] = partial(_postgresql, connect, stores.database, texts.get("ml.database.ca_file"))
    if ml.s3 and ml.has_stores:
        bucket, folder = stores.place("mlflow" if ml.tracking else "images")
        logins["ml.s3"] = partial(_s3, connect, stores.s3(), bucket, f"{folder}/", texts.get("ml.s3.ca_file"))
    for key, log_in in logins.items():
        try:
            log_in()
        except _RefusedError as error:
            remedy = f"correct `{key}` in cluster.yaml, or let the store accept this login from the nodes"
            yield PreflightFinding(node, "refuse", f"cannot log in to `{key}`: {error}", "", remedy)
        except (InfraError, OSError, http.client.HTTPException, pg8000.native.Error) as error:
            yield PreflightFinding(node, "warn", f"not known whether pods can use `{key}`: {error}")


def _postgresql(connect: Connect, login: Mapping[str, str], ca: str | None) -> None:
    try:
        with closing(connect(login["PGHOST"], int(login["PGPORT"]))) as sock:
            session = pg8000.native.Connection(
                login["PGUSER"], login["PGHOST"], login["PGDATABASE"], password=login["PGPASSWORD"], sock=sock,
                ssl_context=_trusting(ca) if ca else None,
            )  # fmt: skip
            with session:
                if not session.run(_MAY_CREATE)[0][0]:
                    raise InfraError(f"{login['PGUSER']} may not create tables, as a new or upgraded MLflow must")
    except pg8000.native.Error as error:
        said = error.args[0]
        if not isinstance(said, dict):
            raise
        # A wrong login, a missing database, no right to connect. pg_hba.conf may have other rules for pods.
        is_sure = said["C"].startswith(("28", "3D", "42501")) and "pg_hba.conf" not in said["M"]
        raise (_RefusedError if is_sure else InfraError)(said["M"]) from error


def _s3(connect: Connect, login: Mapping[str, str], bucket: str, prefix: str, ca: str | None) -> None:
    region = login["AWS_DEFAULT_REGION"]
    url = urlsplit(login.get("AWS_ENDPOINT_URL", f"https://s3.{region}.amazonaws.com"))
    path, query = f"{url.path.rstrip('/')}/{bucket}", f"list-type=2&max-keys=1&prefix={quote(prefix, safe='')}"
    is_tls, host = url.scheme == "https", str(url.hostname)
    with closing(http.client.HTTPConnection(url.netloc)) as connection:
        connection.sock = connect(host, url.port or (443 if is_tls else 80))
        if is_tls:
            connection.sock = _trusting(ca).wrap_socket(connection.sock, server_hostname=host)
        connection.request("GET", f"{path}?{query}", headers=signed(login, url.netloc, path, query))
        response = connection.getresponse()
        text = response.read(2**16).decode(errors="replace")
    if "<ListBucketResult" not in text:
        said = ": ".join(re.findall(r"<(?:Code|Message)>([^<]*)", text)) or "that is not the answer of an S3 store"
        problem = f"listing {bucket}/{prefix} gives {response.status}, {said}"
        raise (_RefusedError if _WRONG_S3.search(said) else InfraError)(problem)


def _trusting(ca: str | None) -> ssl.SSLContext:
    return client_context(ca_text=ca and ca.encode("ascii", "ignore").decode())
