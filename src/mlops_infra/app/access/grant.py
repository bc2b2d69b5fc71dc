"""Grants and revokes access: a key is created here, the cluster signs its certificate, bindings give the rights."""

from __future__ import annotations

import base64
import getpass
import json
import secrets
import socket
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from mlops_infra.app.access.leftovers import Leftovers
from mlops_infra.app.access.listing import LABEL, Role, bindings, valid_name
from mlops_infra.app.access.runs import RunOfGrant
from mlops_infra.app.capabilities.logins import Logins
from mlops_infra.app.masters import on_first_master
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.app.site.kubeconfig import certified_name, server_url, store
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND
from mlops_infra.phases.access import AUDITOR, OPERATOR, VIEWER, team_role
from mlops_infra.phases.grant_bindings import READER
from mlops_infra.pod.contract.secret_files import CREDENTIALS_LABEL
from mlops_infra.render import render, to_yaml
from mlops_infra.resources import ENFORCE
from mlops_infra.transport import Session, Transport
from mlops_infra.transport.errors import TruncatedAnswer, explain

__all__ = ["Granted", "Revoked", "grant", "new_grant", "revoke"]

GROUP = "mlops-infra:people"
"""The group in all our certificates. No binding gives it any rights."""
_SECONDS = 90.0
_BACKDATED = timedelta(minutes=6)
"""The signer starts a certificate five minutes in the past, for clocks that are behind, so a long one ends earlier."""
_OTHER_MASTER = ("no-api",)


@dataclass(frozen=True, slots=True)
class Granted:
    grant: Grant
    path: Path
    server: str
    shorter: bool
    """Whether the certificate ends earlier than requested."""
    open: tuple[str, ...] = ()
    """Namespaces without an enforced Pod Security level: the operator can start a pod there that is root on its
    node."""
    logins: tuple[Logins, ...] = ()


@dataclass(frozen=True, slots=True)
class Revoked:
    """`still_valid`: the revoked grants with a certificate that has not expired. `rights_left`: users that still have
    rights by other bindings."""

    revoked: tuple[Grant, ...]
    still_valid: tuple[Grant, ...]
    rights_left: tuple[str, ...]
    problem: InfraError | None = None
    """With the logins of the ML services."""
    leftovers: tuple[Leftovers, ...] | None = ()
    """None if they cannot be read."""
    unaware_copies: tuple[str, ...] = ()
    """The copy destinations at which the revocation could not be noted."""
    runs: tuple[RunOfGrant, ...] | None = ()
    """None if they cannot be read."""
    has_stopped_runs: bool = False


def new_grant(cluster: Cluster, name: str, role: Role, span: timedelta, team: str = "") -> Grant:
    """The grant to ask the cluster for, with an id of its own. Raises UsageError for an invalid name."""
    now, by = datetime.now(UTC), f"{getpass.getuser()}@{socket.gethostname()}"
    namespaces = cluster.access.operator_namespaces if role != "auditor" else ()
    if team:
        if role == "auditor":
            raise UsageError("An auditor reads all teams", remedy="Leave out --team, or use --role viewer.")
        if team not in cluster.team_names:
            remedy = (
                f"Add it to `teams` and run `mlops-infra up`. The teams: {', '.join(cluster.team_names) or 'none'}."
            )
            raise UsageError(f"--team {team}: cluster.yaml has no such team", remedy=remedy)
        namespaces = (team,)
    return Grant(secrets.token_hex(4), valid_name(name), role, now + span, now, by, namespaces, team=team)


def _roles(grant: Grant) -> tuple[str, str]:
    """Its role in the whole cluster, and that in its namespaces."""
    if grant.team:
        return team_role(grant.team), team_role(grant.team, grant.role)
    if grant.role == "operator":
        return VIEWER, OPERATOR
    if grant.role == "auditor":
        return AUDITOR, READER
    return VIEWER, READER


def grant(context: SiteContext, transport: Transport, requested: Grant, *, out: Path | None = None) -> Granted:
    """Creates a kubeconfig. The private key is created here and is stored only in that file (mode 0600).

    The cluster may sign for a shorter time than requested. Raises InfraError if it does not sign.
    """
    cluster = context.cluster
    file = f"{requested.name}-{requested.role}-{requested.id}.kubeconfig"
    path = out or context.site.directory / "access" / file
    key, request = _key_and_request(requested.user)
    master, reported = _on_a_master(context, transport, lambda server: _sign_script(requested, server, request))
    signed = dict(reported)
    certificate, ca = base64.b64decode(signed["certificate"]), base64.b64decode(signed["ca"])
    granted = replace(requested, expires=_end_of(certificate))
    # The bindings come last: a certificate that is lost before that has no rights.
    store(_kubeconfig(cluster, granted, key, certificate, ca), path)
    try:
        documents = "\n".join(json.dumps(one) for one in bindings(granted, *_roles(granted)))
        server = context.cluster.host_named(master).own_api_server
        _run(
            transport.connect(targets_of(context)[master]),
            render("access/bind.sh.j2", server=server, document=documents),
        )
    except BaseException:
        path.unlink(missing_ok=True)
        raise
    shorter = granted.expires < requested.expires - _BACKDATED
    open_namespaces = tuple(name for kind, name in reported if kind == "open" and granted.role == "operator")
    return Granted(granted, path, server_url(cluster), shorter, open=open_namespaces)


def revoke(
    context: SiteContext, transport: Transport, grants: Sequence[Grant], now: datetime, *, keep_listed: bool = False
) -> Revoked:
    """Deletes the bindings, then checks through the API whether the users still have rights. Raises InfraError.

    `keep_listed`: leaves a binding without a user for each grant, so that it can be revoked again.
    """
    pairs = [(g.id, g.user, _scope_of(g)) for g in grants]
    cluster_wide = (next(iter(bindings(g, *_roles(g)))) for g in grants if keep_listed)
    records = [json.dumps(binding | {"subjects": []}) for binding in cluster_wide]
    _, reported = _on_a_master(
        context,
        transport,
        lambda server: render(
            "access/revoke.sh.j2",
            server=server,
            label=LABEL,
            credentials=CREDENTIALS_LABEL,
            granted=pairs,
            records=records,
        ),
    )
    rights_left = tuple(user for kind, user in reported if kind == "more")
    return Revoked(tuple(grants), tuple(g for g in grants if not g.has_expired(now)), rights_left)


def _scope_of(grant: Grant) -> str:
    """The option of kubectl for the place in which a revoked grant must have no rights left."""
    namespace = grant.team or next(iter(grant.namespaces), "")
    return f"--namespace={namespace}" if namespace else "--all-namespaces"


# --- the certificate --------------------------------------------------------------------------------------------------


def _key_and_request(user: str) -> tuple[bytes, bytes]:
    """An ECDSA key (P-256) and its certificate signing request, both PEM."""
    from cryptography import x509  # a shared library that few commands need
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.x509.oid import NameOID

    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name(
        [x509.NameAttribute(NameOID.ORGANIZATION_NAME, GROUP), x509.NameAttribute(NameOID.COMMON_NAME, user)]
    )
    request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return pem, request.public_bytes(serialization.Encoding.PEM)


def _end_of(certificate: bytes) -> datetime:
    from cryptography import x509

    return x509.load_pem_x509_certificate(certificate).not_valid_after_utc


def _sign_script(grant: Grant, server: str, request: bytes) -> str:
    document = {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": f"mlops-infra-access-{grant.id}"},
        "spec": {
            "request": base64.b64encode(request).decode(),
            "signerName": "kubernetes.io/kube-apiserver-client",
            "expirationSeconds": int((grant.expires - grant.issued).total_seconds()),
            "usages": ["client auth"],
        },
    }
    return render(
        "access/sign.sh.j2",
        server=server,
        role=_roles(grant)[0],
        namespaces=grant.namespaces,
        request=f"mlops-infra-access-{grant.id}",
        enforce=ENFORCE.replace(".", "\\."),
        document=json.dumps(document),
    )


def _kubeconfig(cluster: Cluster, grant: Grant, key: bytes, certificate: bytes, ca: bytes) -> str:
    context = f"{grant.name}@{cluster.name}"
    user = {"client-certificate-data": _in_base64(certificate), "client-key-data": _in_base64(key)}
    place: dict[str, str] = {"namespace": grant.namespaces[0]} if grant.namespaces else {}
    name = {"tls-server-name": certified} if (certified := certified_name(cluster)) else {}
    until = f"{grant.expires:%Y-%m-%d %H:%M} UTC"
    about = f"# {grant.role} for {grant.name} until {until}; to revoke it: mlops-infra access revoke {grant.id}\n"
    return about + to_yaml(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [
                {
                    "name": cluster.name,
                    "cluster": {"server": server_url(cluster), **name, "certificate-authority-data": _in_base64(ca)},
                }
            ],
            "users": [{"name": grant.user, "user": user}],
            "contexts": [{"name": context, "context": {"cluster": cluster.name, "user": grant.user, **place}}],
            "current-context": context,
        }
    )


def _in_base64(content: bytes) -> str:
    return base64.b64encode(content).decode()


# --- a master with a ready API server ---------------------------------------------------------------------------------


def _on_a_master(
    context: SiteContext, transport: Transport, script: Callable[[str], str]
) -> tuple[str, list[tuple[str, str]]]:
    """Runs the script on the first master with a ready API server.

    Returns the master's name and the `= KEY VALUE` lines of the output. Several may have the same key.

    Raises UnreachableError if no API server is ready, InfraError for an error that the script reports.
    """

    def ask(host: Host, session: Session) -> tuple[str, str]:
        output = _run(session, script(host.own_api_server))
        kind, _, text = next((ln[2:] for ln in output.splitlines() if ln.startswith("! ")), "").partition(" ")
        if kind:
            raise UnreachableError(text) if kind in _OTHER_MASTER else _refused(kind, text, host.name)
        return host.name, output

    failure = UnreachableError("No API server is ready", remedy="mlops-infra status")
    master, output = on_first_master(context, transport, ask, failure)
    if not output.endswith("= end\n"):
        # What is missing may be the certificate, or a warning that a user still has rights.
        raise TruncatedAnswer(
            "the answer is incomplete", host=master, remedy="Run the same command again, and revoke what is left."
        )
    words = [ln[2:].partition(" ") for ln in output.splitlines() if ln.startswith("= ")]
    return master, [(key, value) for key, _, value in words]


def _refused(kind: str, text: str, host: str) -> InfraError:
    if kind == "no-role":
        return InfraError(
            f"access cannot be granted yet: {text}",
            host=host,
            cause="The roles and namespaces for access are not installed yet.",
            remedy="mlops-infra access apply",
        )
    return InfraError(
        "the cluster did not sign the certificate",
        host=host,
        details=text,
        cause="kube-controller-manager signs certificates: it may be down, or run without the key of the CA.",
        remedy="mlops-infra logs controller-manager",
    )


def _run(session: Session, script: str) -> str:
    host = session.name
    with closing(session):
        reply = session.exchange(SCRIPT_COMMAND, script.encode(), deadline=_SECONDS)
    if reply.rc != 0:
        raise explain(reply, host) or InfraError(
            "the API refused the change", host=host, details=reply.stderr.strip()[-600:], remedy="mlops-infra status"
        )
    return reply.stdout.decode("utf-8", "replace")
