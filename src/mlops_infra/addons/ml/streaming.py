"""Which instances of PostgreSQL have the latest commits. A ready pod proves only that PostgreSQL runs in it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

from mlops_infra.addons.ml.shared import DATABASE, NAMESPACE
from mlops_infra.core import Command, Facts, Unknown
from mlops_infra.resources import kubectl_prelude

__all__ = ["STREAMING", "STREAMING_SCRIPT", "Streaming", "parse_streaming", "streaming_in"]

STREAMING_SCRIPT = f"""\
ask() {{ kubectl --request-timeout=4s -n {NAMESPACE} get "$@"; }}
primary=$(ask clusters.postgresql.cnpg.io {DATABASE} -o 'jsonpath={{.status.currentPrimary}}') &&
  ask pods -l cnpg.io/cluster={DATABASE},cnpg.io/podRole=instance \\
    -o 'jsonpath={{range .items[*]}}{{.metadata.name}}={{.spec.nodeName}} {{end}}{{"\\n"}}' &&
  ask --raw "/api/v1/namespaces/{NAMESPACE}/pods/https:$primary:8000/proxy/pg/status" || :
"""
"""For `at_api`. It prints the node of each instance, then the primary's status with `pg_stat_replication`. If a query
fails the rest is missing, which `parse_streaming` reports."""
STREAMING = Command("ml-streaming", kubectl_prelude() + STREAMING_SCRIPT, timeout=15)
"""The same as a probe for a master."""


@dataclass(frozen=True, slots=True)
class Streaming:
    """The primary, and the replicas that stream from it. `nodes` has the node of every instance with a pod."""

    primary: str
    replicas: tuple[str, ...]
    nodes: Mapping[str, str]

    @property
    def instances(self) -> tuple[str, ...]:
        return (self.primary, *self.replicas)


def parse_streaming(output: str) -> Streaming | Unknown:
    """The answer of STREAMING_SCRIPT. It is Unknown unless a running primary has listed its replicas."""
    placed, _, text = output.partition("\n")
    try:
        nodes = dict(word.split("=") for word in placed.split())
        status = json.loads(text)
        # A fenced or restarting instance answers too, without having asked PostgreSQL.
        if not status["isPrimary"] or not status.get("currentLsn") or status.get("mightBeUnavailableMaskedError"):
            return Unknown("PostgreSQL has no running primary")
        senders = status.get("replicationInfo", ())
        replicas = {one["applicationName"] for one in senders if one.get("state") == "streaming"}
        return Streaming(status["pod"]["metadata"]["name"], tuple(sorted(replicas & nodes.keys())), nodes)
    except ValueError, KeyError, TypeError:
        return Unknown("the primary of PostgreSQL does not answer")


def streaming_in(facts: Facts) -> Streaming | Unknown:
    """The answer to the probe STREAMING."""
    said = facts.value(STREAMING)
    return parse_streaming(said.stdout if said else "")
