"""The certificate of ingress-nginx's webhook: a Secret, and its CA in the configuration of the webhook."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

from mlops_infra.addons.ingress.entry_points import NAMESPACE
from mlops_infra.addons.ingress.nginx import CONTROLLER, SECRET, WEBHOOK, WEBHOOK_SERVICE
from mlops_infra.core import Absent, ApiObject, Change, Facts, Kind, Probe, Shell
from mlops_infra.phases.x509 import expiry_of
from mlops_infra.render import render
from mlops_infra.resources import kubectl_prelude

__all__ = ["WebhookCertificate", "certificate", "no_certificate"]

_DAYS = 3650
_RENEWED = timedelta(days=30)
"""Before it expires."""
_SECRET = ApiObject("v1", "Secret", SECRET, NAMESPACE)
_WEBHOOK = ApiObject("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", WEBHOOK)


@dataclass(frozen=True, slots=True)
class WebhookCertificate:
    """Created or, where it is not `wanted`, deleted by `script` on a master: it is in no inventory.

    It is judged by objects that are read with all others. A check that runs kubectl would take 0.1 s of every run.
    """

    script: str = field(repr=False)
    wanted: bool = True

    @property
    def id(self) -> str:
        return f"command:{'' if self.wanted else 'no-'}ingress-admission-certificate"

    @property
    def title(self) -> str:
        return (
            "certificate of the ingress controller's webhook" if self.wanted else "certificate of the deleted webhook"
        )

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_SECRET, _WEBHOOK})

    def diff(self, facts: Facts) -> Change | None:
        secret, webhook = facts.answer(_SECRET), facts.answer(_WEBHOOK)
        if not isinstance(secret, Mapping | Absent) or not isinstance(webhook, Mapping | Absent):
            return self._change("state not known", "")
        if not self.wanted:
            is_ours = not isinstance(secret, Absent) and _is_ours(secret)
            return self._change("to be deleted", "it still exists") if is_ours else None
        wrong = _problem(secret, webhook)
        return self._change("to be created", wrong) if wrong else None

    def _change(self, reason: str, said: str) -> Change:
        return Change(self.id, self.title, Kind.RUN, reason, (Shell(self.title, self.script, 120),), said)


def certificate() -> WebhookCertificate:
    """Upstream's two jobs would need an additional image."""
    script = render(
        "ingress/certificate.sh.j2",
        namespace=NAMESPACE,
        secret=SECRET,
        webhook=WEBHOOK,
        service=WEBHOOK_SERVICE,
        deployment=CONTROLLER,
        days=_DAYS,
    )
    return WebhookCertificate(kubectl_prelude() + script)


def no_certificate() -> WebhookCertificate:
    script = f"kubectl -n {NAMESPACE} delete secret {SECRET} --ignore-not-found\n"
    return WebhookCertificate(kubectl_prelude() + script, wanted=False)


def _is_ours(secret: Mapping[str, Any]) -> bool:
    """False for the Secret of an ingress-nginx that somebody else has installed."""
    entries = (secret.get("metadata") or {}).get("managedFields")
    return not entries or any(entry["manager"] == "mlops-infra-certificate" for entry in entries)


def _problem(secret: Mapping[str, Any] | Absent, webhook: Mapping[str, Any] | Absent) -> str:
    """What is wrong with it; empty where it holds."""
    if isinstance(secret, Absent):
        return "it does not exist"
    data = secret.get("data") or {}
    if not all(data.get(key) for key in ("ca", "cert", "key")):
        return "it is incomplete"
    if isinstance(webhook, Absent) or webhook["webhooks"][0]["clientConfig"].get("caBundle") != data["ca"]:
        return "the configuration of the webhook has another CA"
    try:
        left = expiry_of(data["cert"]) - datetime.now(UTC)
    except ValueError:
        return "it cannot be read"
    return "it expires within 30 days" if left < _RENEWED else ""
