"""The certificate for the names below `ingress.domain`: the site's own, or one of the platform's CA.

The CA is a Secret, so that backups and new masters have it. It is in no inventory: clients trust it, so it is never
deleted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

from mlops_infra.addons.ingress.entry_points import NAMESPACE
from mlops_infra.addons.ingress.names import until_ingresses_are_accepted
from mlops_infra.core import ApiObject, Change, Facts, Kind, Probe, Resource, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import secret
from mlops_infra.phases.context import TEXTFILES
from mlops_infra.phases.units import running_timer
from mlops_infra.phases.x509 import expiry_of, names_of
from mlops_infra.render import render
from mlops_infra.resources import ApiObjects, File, kubectl_prelude

__all__ = ["CERTIFICATE", "Issued", "authority", "wildcard_resources", "wildcard_script", "wildcard_timer"]

CERTIFICATE = ApiObject("v1", "Secret", "mlops-infra-wildcard", NAMESPACE)
_UNIT = "mlops-infra-wildcard"
_SCRIPT = f"/usr/local/lib/mlops-infra/{_UNIT}"
_DAYS, _RENEWED = 365, 60
"""Apple's systems accept at most 825 days of a private CA."""


def authority(cluster: Cluster) -> ApiObject:
    """The Secret of the CA. It can sign only names below its domain, so another domain has another CA."""
    return ApiObject("v1", "Secret", f"mlops-infra-ca.{cluster.ingress.domain}", "kube-system")


@dataclass(frozen=True, slots=True)
class Issued:
    """The platform's CA has issued a certificate for the domain that does not expire soon. `script` does so."""

    domain: str
    authority: ApiObject
    script: str = field(repr=False)

    id = "command:wildcard-certificate"

    @property
    def title(self) -> str:
        return f"certificate for *.{self.domain}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({CERTIFICATE, self.authority})

    def diff(self, facts: Facts) -> Change | None:
        own, ca = ((facts.value(probe) or {}).get("data") or {} for probe in (CERTIFICATE, self.authority))
        reason = self._problem(own, ca)
        return Change(self.id, self.title, Kind.RUN, reason, (Shell(self.title, self.script, 120),)) if reason else None

    def _problem(self, own: Mapping[str, str], ca: Mapping[str, str]) -> str:
        if not ca:
            return "to be issued by a new CA"
        try:
            if own["ca.crt"] != ca["tls.crt"] or f"*.{self.domain}" not in names_of(own["tls.crt"]):
                return "to be issued"
            is_due = expiry_of(own["tls.crt"]) - datetime.now(UTC) < timedelta(days=_RENEWED)
        except KeyError, ValueError:
            return "to be issued"
        return "it expires soon" if is_due else ""


def wildcard_script(cluster: Cluster) -> str:
    """Issues the certificate when it is due, unless it is the site's own, and writes its expiry for Prometheus."""
    script = render(
        "ingress/wildcard.sh.j2", namespace=NAMESPACE, secret=CERTIFICATE.name, authority=authority(cluster).name,
        domain=cluster.ingress.domain, issues=cluster.ingress.tls is None, days=_DAYS, due=_RENEWED * 86400,
        cluster=cluster.name, metrics=TEXTFILES,
    )  # fmt: skip
    return f"#!/bin/sh\n# Written by mlops-infra.\nset -eu\n{kubectl_prelude()}{script}"


def wildcard_resources(cluster: Cluster, own: Mapping[str, str]) -> tuple[tuple[Resource, ...], tuple[Resource, ...]]:
    """What is applied before the controller is ready, and what afterwards. `own`: the files of `ingress.tls`."""
    domain = cluster.ingress.domain
    if domain is None:
        return (ApiObjects("Wildcard certificate", (), inventory="wildcard"),), ()
    objects, before = manifests("ingress/wildcard", cluster), until_ingresses_are_accepted(cluster)
    named = ApiObjects("Wildcard certificate", objects, inventory="wildcard", before=before)
    if not own:
        return (Issued(domain, authority(cluster), wildcard_script(cluster)),), (named,)
    stored = secret(CERTIFICATE.name, NAMESPACE, own) | {"type": "kubernetes.io/tls"}
    return (ApiObjects("Certificate of the site", (stored,)),), (named,)


def wildcard_timer(cluster: Cluster) -> tuple[Resource, ...]:
    """An hourly timer for `wildcard_script`, on a master."""
    if cluster.ingress.domain is None or not cluster.pod_nodes:
        return ()
    service = render("ingress/wildcard.service.j2", script=_SCRIPT)
    timer = render("ingress/wildcard.timer.j2")
    return File(_SCRIPT, wildcard_script(cluster), mode=0o755), *running_timer(_UNIT, service, timer)
