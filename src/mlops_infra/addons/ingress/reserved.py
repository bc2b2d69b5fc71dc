"""The admission policy that reserves the platform's host names for its own namespaces.

Both controllers merge the Ingresses of all namespaces, and prefer the longer path. So another Ingress for
`mlflow.DOMAIN/api` would get those requests, with their passwords. `claims` judges an existing Ingress as the policy
judges a new one. Traefik reads only Ingresses here, none of its own kinds.
"""

from __future__ import annotations

import json
import re

from mlops_infra.addons.ingress.entry_points import NAMESPACE
from mlops_infra.addons.ingress.names import web_url
from mlops_infra.addons.logging.shared import NAMESPACE as LOGGING
from mlops_infra.addons.ml.shared import NAMESPACE as ML
from mlops_infra.addons.monitoring.login import NAMESPACE as MONITORING
from mlops_infra.kube.objects import Object
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import Manifest, metadata

__all__ = ["claims", "policy_objects", "reserved_hosts"]

_POLICY = "mlops-infra-host-names"
_OWNERS = (NAMESPACE, MONITORING, LOGGING, ML)
_ALIAS, _CANARY = "nginx.ingress.kubernetes.io/server-alias", "nginx.ingress.kubernetes.io/canary"
_ALIAS_WORD = r"[a-z0-9*.-]*[a-z0-9*]"
"""A name in a list of aliases, without a final dot. The API does not validate annotations, and nginx also splits this
one at spaces."""


def reserved_hosts(cluster: Cluster) -> list[str]:
    """The host names that the platform serves. That of a part which is off is free for the site's own program."""
    is_on = {
        **dict.fromkeys(("grafana", "prometheus", "alertmanager"), cluster.monitoring.enabled),
        "logs": cluster.logging.enabled,
        "mlflow": cluster.ml.tracking,
        "registry": cluster.ml.registry,
        "s3": cluster.ml.has_object_store,
    }
    return [url.removeprefix("https://") for name in is_on if is_on[name] and (url := web_url(cluster, name))]


def _matching(cluster: Cluster) -> list[str]:
    """The values of a rule's host or of an alias that match a reserved name."""
    return [*reserved_hosts(cluster), f"*.{cluster.ingress.domain}", "*"]


def _prefers_longer_rules(cluster: Cluster) -> bool:
    """Traefik ranks rules by their length, so one without a host outranks ours by its path or by a canary's header."""
    return cluster.ingress.controller == "traefik"


def claims(cluster: Cluster, ingress: Object) -> list[str]:
    """What the policy would refuse in this Ingress."""
    if ingress.namespace in _OWNERS or not reserved_hosts(cluster):
        return []
    rules = ingress.spec.get("rules") or ()
    routed = [rule.get("host") for rule in rules] + re.findall(_ALIAS_WORD, ingress.annotations.get(_ALIAS, "").lower())
    certified = [host for entry in ingress.spec.get("tls") or () for host in entry.get("hosts") or ()]
    found = [host for host in routed if host in _matching(cluster)]
    found += [host for host in certified if host in reserved_hosts(cluster)]
    paths = [path for rule in rules if not rule.get("host") for path in (rule.get("http") or {}).get("paths") or ()]
    if _prefers_longer_rules(cluster):
        is_canary = _CANARY in ingress.annotations
        found += [f"{one.get('path')} of all hosts" for one in paths if is_canary or one.get("path", "/") != "/"]
    return list(dict.fromkeys(found))


def policy_objects(cluster: Cluster) -> tuple[Manifest, ...]:
    """The policy and its binding; nothing if the platform serves no name."""
    if not (hosts := reserved_hosts(cluster)):
        return ()
    group, listed = "admissionregistration.k8s.io/v1", ", ".join(hosts)
    variables = {
        "rules": "object.spec.?rules.orValue([])",
        "annotations": "object.metadata.?annotations.orValue({})",
        "aliases": f"variables.annotations[?'{_ALIAS}'].orValue('').lowerAscii().findAll('{_ALIAS_WORD}')",
        "matching": json.dumps(_matching(cluster)),
    }
    refusals = {
        "variables.rules.exists(r, r.?host.orValue('') in variables.matching)"
        " || variables.aliases.exists(a, a in variables.matching)"
        f" || object.spec.?tls.orValue([]).exists(t, t.?hosts.orValue([]).exists(h, h in {json.dumps(hosts)}))": (
            f"{listed} are reserved for the platform: use another host name or alias, and no wildcard that matches them"
        )
    }
    if _prefers_longer_rules(cluster):
        refusals[
            "variables.rules.exists(r, r.?host.orValue('') == '' && has(r.http) && "
            f"r.http.paths.exists(p, '{_CANARY}' in variables.annotations || p.?path.orValue('/') != '/'))"
        ] = f"this rule needs a host: without one Traefik would also give it requests for {listed}"
    ingresses = {"apiGroups": ["networking.k8s.io"], "apiVersions": ["v1"], "resources": ["ingresses"]}
    others = {"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": list(_OWNERS)}
    # An Ingress from before the policy can still lose its finalizers, which its deletion may wait for.
    changes = (
        "oldObject == null || object.spec != oldObject.spec"
        " || object.metadata.?annotations.orValue({}) != oldObject.metadata.?annotations.orValue({})"
    )
    policy = {
        "failurePolicy": "Fail",
        "matchConstraints": {
            "namespaceSelector": {"matchExpressions": [others]},
            "resourceRules": [ingresses | {"operations": ["CREATE", "UPDATE"]}],
        },
        "matchConditions": [{"name": "changes-routes", "expression": changes}],
        "variables": [{"name": name, "expression": expression} for name, expression in variables.items()],
        "validations": [
            {"expression": f"!({refused})", "message": message, "reason": "Forbidden"}
            for refused, message in refusals.items()
        ],
    }
    binding = {"policyName": _POLICY, "validationActions": ["Deny"]}
    return tuple(
        {"apiVersion": group, "kind": kind, "metadata": metadata(_POLICY), "spec": spec}
        for kind, spec in (("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding))
    )
