"""The admission policy that reserves the platform's host names for its own namespaces, and a team's for the team.

Both controllers merge the Ingresses of all namespaces, and prefer the longer path. So another Ingress for
`mlflow.DOMAIN/api` would get those requests, with their passwords. `claims` judges an existing Ingress as the policy
judges a new one. Traefik reads only Ingresses here, none of its own kinds.
"""

from __future__ import annotations

import re

from mlops_infra.addons.ingress.entry_points import NAMESPACE
from mlops_infra.kube.objects import Object
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import HasWebPages
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.registry import having

__all__ = ["claims", "has_policy", "policy_objects", "reserved_hosts"]

_ALIAS, _CANARY = "nginx.ingress.kubernetes.io/server-alias", "nginx.ingress.kubernetes.io/canary"
_ALIAS_WORD = r"[a-z0-9*.-]*[a-z0-9*]"
"""A name in a list of aliases, without a final dot. The API does not validate annotations, and nginx also splits this
one at spaces."""


def reserved_hosts(cluster: Cluster) -> list[str]:
    """The host names that the platform serves. That of a part which is off is free for the site's own program."""
    names = (name for addon in having(HasWebPages, cluster) for name in addon.subdomains(cluster))
    return [f"{name}.{cluster.ingress.domain}" for name in names if cluster.ingress.domain]


def _team_pattern(cluster: Cluster, *teams: str) -> str:
    """A regular expression for the host names of these teams, which Python and CEL read alike."""
    return f"^([a-z0-9-]+-)?({'|'.join(teams)})[.]{str(cluster.ingress.domain).replace('.', '[.]')}$"


def has_policy(cluster: Cluster) -> bool:
    return bool(reserved_hosts(cluster) or (cluster.teams and cluster.ingress.domain))


def _owners() -> list[str]:
    return [NAMESPACE, *(addon.namespace for addon in having(HasWebPages))]


def _matching(cluster: Cluster) -> list[str]:
    """The values of a rule's host or of an alias that match a reserved name."""
    return [*reserved_hosts(cluster), f"*.{cluster.ingress.domain}", "*"]


def _prefers_longer_rules(cluster: Cluster) -> bool:
    """Traefik ranks rules by their length, so one without a host outranks ours by its path or by a canary's header."""
    return cluster.ingress.controller == "traefik"


def claims(cluster: Cluster, ingress: Object) -> list[str]:
    """What the policy would refuse in this Ingress."""
    if ingress.namespace in _owners() or not has_policy(cluster):
        return []
    rules = ingress.spec.get("rules") or ()
    routed = [rule.get("host") for rule in rules] + re.findall(_ALIAS_WORD, ingress.annotations.get(_ALIAS, "").lower())
    certified = [host for entry in ingress.spec.get("tls") or () for host in entry.get("hosts") or ()]
    found = [host for host in routed if host in _matching(cluster)]
    found += [host for host in certified if host in reserved_hosts(cluster)]
    if ingress.namespace in cluster.team_names:
        own = _team_pattern(cluster, ingress.namespace)
        found += [host or "all hosts" for host in (*routed, *certified) if not re.match(own, host or "")]
        found += ["all hosts"] * ("defaultBackend" in ingress.spec) + ["an alias"] * (_ALIAS in ingress.annotations)
    elif cluster.teams:
        theirs = _team_pattern(cluster, *cluster.team_names)
        found += [host for host in (*routed, *certified) if re.match(theirs, host or "")]
    paths = [path for rule in rules if not rule.get("host") for path in (rule.get("http") or {}).get("paths") or ()]
    if _prefers_longer_rules(cluster):
        is_canary = _CANARY in ingress.annotations
        found += [f"{one.get('path')} of all hosts" for one in paths if is_canary or one.get("path", "/") != "/"]
    return list(dict.fromkeys(found))


def policy_objects(cluster: Cluster) -> tuple[Manifest, ...]:
    """The policy and its binding; nothing if no name is reserved."""
    if not has_policy(cluster):
        return ()
    teams = {team: _team_pattern(cluster, team) for team in cluster.team_names}
    names = {"hosts": reserved_hosts(cluster), "matching": _matching(cluster), "owners": _owners(), "teams": teams}
    words = {"alias": _ALIAS, "alias_word": _ALIAS_WORD, "canary": _CANARY}
    return manifests("ingress/reserved", cluster, prefers_longer_rules=_prefers_longer_rules(cluster), **names, **words)
