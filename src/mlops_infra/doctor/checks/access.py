"""The grants of `mlops-infra access`."""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from shlex import join
from typing import NamedTuple

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, api_probes
from mlops_infra.doctor.evidence.objects import Item, of_objects
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.phases.earlier_operators import LABEL

_SOON = timedelta(days=7)


class _Grant(NamedTuple):
    expires: datetime
    person: str
    role: str
    team: str

    def replaces(self, other: _Grant) -> bool:
        is_alike = (self.person, self.team) == (other.person, other.team) and self.role in (other.role, "operator")
        return is_alike and self.expires > other.expires


@Check.named("access.expiry", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
@of_objects("ClusterRoleBinding")
def _expiry(view: View, bindings: tuple[Item, ...]) -> Verdict:
    """Does a grant expire within seven days? It is not named if its person has a later one with at least that role in
    the same team."""
    grants = _grants_in(bindings)
    ending = [grant for grant in grants if view.now < grant.expires < view.now + _SOON]
    ending = [grant for grant in ending if not any(other.replaces(grant) for other in grants)]
    if not ending:
        return OK
    people = ", ".join(dict.fromkeys(grant.person for grant in ending))
    return Finding(
        f"the access of {people} expires within seven days",
        "\n".join(f"{grant.person}: {grant.role} until {grant.expires:%Y-%m-%d %H:%M} UTC" for grant in ending),
        "without a new grant, their pipelines fail and their runs lose MLflow and S3",
        _renewal_of(ending[0]),
    )


def _grants_in(bindings: tuple[Item, ...]) -> list[_Grant]:
    """Returns the grants that are not revoked, in the order of their ends."""
    grants = []
    for binding in bindings:
        if binding.get("subjects"):
            with suppress(KeyError, ValueError, TypeError):
                note = json.loads(binding["metadata"]["annotations"][LABEL])
                expires = datetime.fromisoformat(note["expires"]).astimezone(UTC)
                grants.append(_Grant(expires, str(note["for"]), str(note["role"]), str(note.get("team", ""))))
    return sorted(grants)


def _renewal_of(grant: _Grant) -> str:
    words = ["mlops-infra", "access", "kubeconfig", "--for", grant.person, "--role", grant.role]
    if grant.team:
        words += ["--team", grant.team]
    return join(words)
