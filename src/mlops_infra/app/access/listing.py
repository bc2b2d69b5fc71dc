"""`access`: who has access to the cluster.

Kubernetes cannot revoke a client certificate: the API server accepts it until it expires. So a certificate contains
only a user name (`NAME:ID`, with a new id for each grant), and all rights come from role bindings to this one user.
Deleting the bindings revokes the access. The bindings are also the record of grants, together with the Secrets that
hold their logins for the ML services.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

from mlops_infra.app.capabilities.logins import GrantsLogins
from mlops_infra.app.no_api import no_api
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.common.durations import HOW_TO_WRITE, parse_duration
from mlops_infra.core import API, Absent, ApiList, ApiObject, Probe
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import UsageError
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.earlier_operators import IN_NAMESPACES, LABEL
from mlops_infra.phases.grant_bindings import CLUSTER_WIDE, READER

__all__ = [
    "LABEL",
    "Register",
    "Role",
    "bindings",
    "parse_span",
    "read_register",
    "register_of",
    "select_grants",
    "valid_name",
]

Role = Literal["viewer", "operator", "auditor"]
LOGINS = {
    one: ApiList("secrets", one.login_label, "v1", f"metadata.namespace={one.namespace}")
    for one in having(GrantsLogins)
}
NAMESPACES = {one: ApiObject("v1", "Namespace", one.namespace) for one in LOGINS}
_OF_ADDONS: tuple[Probe[Any], ...] = (*LOGINS.values(), *NAMESPACES.values())
PROBES = frozenset({CLUSTER_WIDE, IN_NAMESPACES, *_OF_ADDONS})
SHORTEST, LONGEST = timedelta(seconds=600), timedelta(days=365)
"""The signer accepts no shorter time (`expirationSeconds` of a CertificateSigningRequest is at least 600), and by
default
signs for at most a year (`--cluster-signing-duration` of kube-controller-manager)."""


@dataclass(frozen=True, slots=True)
class Register:
    """All grants at one time, sorted by their end. `addons`: those in the cluster that may have logins."""

    grants: tuple[Grant, ...]
    at: datetime
    addons: tuple[GrantsLogins, ...] = ()
    teams: tuple[str, ...] = ()
    """Those in cluster.yaml."""


def read_register(platform: Platform) -> Register:
    """Reads the grants from the API. Raises InfraError if no API server responds."""
    with platform.engine_over(host.name for host in platform.cluster.hosts.masters) as engine:
        observation = engine.observe({API: PROBES})
    return replace(register_of(observation, datetime.now(UTC)), teams=platform.cluster.team_names)


def register_of(observation: Observation, now: datetime) -> Register:
    """The grants in an observation. Raises InfraError if the API did not respond."""
    cluster_wide, in_namespaces = observation.api.value(CLUSTER_WIDE), observation.api.value(IN_NAMESPACES)
    knows_logins = all(isinstance(observation.api.answer(one), tuple | Mapping | Absent) for one in _OF_ADDONS)
    if cluster_wide is None or in_namespaces is None or not knows_logins:
        raise no_api("who has access", observation)
    namespaces: dict[str, list[str]] = {}
    for one in in_namespaces:
        if not _lets_operator_read(one):
            namespaces.setdefault(_id(one), []).append(one["metadata"]["namespace"])
    found: dict[str, Grant] = {}
    for one in (*cluster_wide, *in_namespaces):
        grant = _grant(one, tuple(sorted(namespaces.get(_id(one), ()))))
        if grant is not None:
            found.setdefault(grant.id, grant)
    for addon, probe in LOGINS.items():
        for one in observation.api.value(probe) or ():
            # Operators can give this label to Secrets in their own namespaces.
            if one["metadata"]["namespace"] == addon.namespace and (grant := addon.logins.grant_of(one)):
                found.setdefault(grant.id, grant)
    grants = tuple(sorted(found.values(), key=lambda g: (g.expires, g.name)))
    return Register(grants, now, tuple(one for one in LOGINS if observation.api.value(NAMESPACES[one]) is not None))


def select_grants(register: Register, wanted: Sequence[str], *, expired: bool = False) -> tuple[Grant, ...]:
    """The grants with these ids, and all grants of these names. Raises UsageError for an unknown one."""
    known = {word for g in register.grants for word in (g.id, g.name, g.user)}
    for word in wanted:
        if word not in known:
            names = ", ".join(dict.fromkeys(g.name for g in register.grants)) or "nobody"
            raise UsageError(
                f"{word}: no access with this name or id",
                remedy=f"`mlops-infra access list` shows who has access: {names}.",
            )
    return tuple(
        g for g in register.grants if {g.id, g.name, g.user} & set(wanted) or (expired and g.has_expired(register.at))
    )


def parse_span(text: str) -> timedelta:
    """Reads a duration such as `1h30m` or `30d`. Raises UsageError, also for a time that the cluster does not sign."""
    seconds = parse_duration(text)
    if seconds is None:
        raise UsageError(f"--expires {text}: not a duration", remedy=HOW_TO_WRITE)
    if not SHORTEST.total_seconds() <= seconds <= LONGEST.total_seconds():
        raise UsageError(
            f"--expires {text}: not between 10m and 365d",
            remedy="Use a time in this range: the cluster signs no other certificates.",
        )
    return timedelta(seconds=seconds)


def valid_name(name: str) -> str:
    """The name, if it is safe in a certificate and in a file name. Raises UsageError if not."""
    allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._@-"
    if not name or len(name) > 54 or name[0] in ".-" or any(c not in allowed for c in name):
        raise UsageError(
            f"--for {name}: not a valid name",
            remedy="Use letters, digits, `.`, `_`, `@` and `-`, at most 54, like ada, ada@example.org or ci-frontend.",
        )
    return name


def _grant(binding: Mapping[str, Any], namespaces: tuple[str, ...]) -> Grant | None:
    """None for a binding that has our label but not our annotation."""
    try:
        note = json.loads(binding["metadata"]["annotations"][LABEL])
        expires, issued = (datetime.fromisoformat(note[key]) for key in ("expires", "issued"))
        by, team = str(note.get("by", "")), str(note.get("team", ""))
        name, role, is_empty = str(note["for"]), str(note["role"]), not binding.get("subjects")
        return Grant(_id(binding), name, role, expires, issued, by, namespaces, is_partly_revoked=is_empty, team=team)
    except KeyError, ValueError, TypeError, AttributeError:
        return None


def _lets_operator_read(binding: Mapping[str, Any]) -> bool:
    """Whether it is one that `up` has added for a namespace that is newer than an operator's grant."""
    grant = _grant(binding, ())
    return grant is not None and grant.role == "operator" and binding["roleRef"]["name"] == READER


def _id(binding: Mapping[str, Any]) -> str:
    return str(binding["metadata"]["labels"][LABEL])


def bindings(grant: Grant, in_cluster: str, in_namespaces: str) -> Iterable[dict[str, Any]]:
    """The bindings of a grant: one role in the whole cluster, and another in each of its namespaces."""
    meta = {
        "name": f"mlops-infra:access:{grant.id}",
        "labels": {"app.kubernetes.io/managed-by": "mlops-infra", LABEL: grant.id},
        "annotations": {LABEL: grant.as_note()},
    }
    group = "rbac.authorization.k8s.io"
    subjects = [{"kind": "User", "apiGroup": group, "name": grant.user}]
    for kind, scope, role in (
        ("ClusterRoleBinding", {}, in_cluster),
        *(("RoleBinding", {"namespace": name}, in_namespaces) for name in grant.namespaces),
    ):
        yield {
            "apiVersion": f"{group}/v1",
            "kind": kind,
            "metadata": {**meta, **scope},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": role},
            "subjects": subjects,
        }
