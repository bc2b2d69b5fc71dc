"""The `journals` phase: every host sends its journal to the log store.

systemd-journal-upload is not used: before systemd 258 it can authenticate only with a password in its URL, which it
writes to the journal with each error, and it knows one address only.
"""

from __future__ import annotations

from urllib.parse import urlencode

from mlops_infra.addons.logging.shared import WRITER, has_store
from mlops_infra.core import Phase, Resource, bracketed
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.phases.units import running_service
from mlops_infra.render import render
from mlops_infra.render.writers import curl_config
from mlops_infra.resources import File, Packages, restart_unit

__all__ = ["LOGIN", "STATE", "UNIT", "addresses_of", "journals_phase", "sender"]

NAME = "journals"
UNIT = "mlops-infra-journal.service"
LOGIN = "/etc/mlops-infra/log-store"
"""A configuration of curl with a user who can only add lines."""
STATE = "/var/lib/mlops-infra/journal"
_SCRIPT = "/usr/local/lib/mlops-infra/mlops-infra-journal"
_LINES = 2000
_PAUSE = 3
_MOST_ADDRESSES = 5


def journals_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """On all hosts, load balancers included. Without a store it has no steps: its files are removed with the others
    that are no longer declared."""
    hosts = cluster.all_hosts if has_store(cluster) else ()
    resources = {host.name: _resources(cluster, host, context) for host in hosts}
    return phase_on_hosts(NAME, "Journals to the log store", resources, needs="hosts")


def addresses_of(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """Where `host` reaches the node port of the store: at itself if it is a node, else or then at others."""
    others = [node.node_address for node in cluster.pod_nodes if node != host]
    own = [] if host in cluster.hosts.lb else [host.node_address]
    return tuple(f"{bracketed(a)}:{cluster.logging.node_port}" for a in [*own, *others][:_MOST_ADDRESSES])


def sender(cluster: Cluster, host: Host) -> str:
    """The script that sends the journal of a host, until it is ended."""
    query = urlencode(
        {
            "_time_field": "__REALTIME_TIMESTAMP",
            "_msg_field": "MESSAGE",
            "_stream_fields": "host,SYSLOG_IDENTIFIER",
            "ignore_fields": "__*,_BOOT_ID",
            "decolorize_fields": "_msg",
            "extra_fields": f"host={host.name}",
        }
    )
    addresses = addresses_of(cluster, host)
    return render(
        "logging/journal.sh.j2",
        state=STATE, login=LOGIN, query=query, addresses=addresses, lines=_LINES, pause=_PAUSE,
    )  # fmt: skip


def _resources(cluster: Cluster, host: Host, context: PhaseContext) -> tuple[Resource, ...]:
    return (
        Packages("journals", {"curl": None}),
        # curl reads it for each batch.
        File(LOGIN, curl_config(user=f"{WRITER}:{context.logging.writer.reveal()}"), mode=0o600, sensitive=True),
        File(_SCRIPT, sender(cluster, host), mode=0o755, notifies=(restart_unit(UNIT),)),
        *running_service(UNIT, render("logging/journal.service.j2", script=_SCRIPT)),
    )
