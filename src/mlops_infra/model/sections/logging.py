"""Central logs: the store, who may read it, and how long lines are kept."""

from __future__ import annotations

from typing import Literal

from mlops_infra.model.sections.base import FileName, NodePort, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.units import Days, Size
from mlops_infra.model.sections.values import Cidr, LoginName

__all__ = ["Logging"]


class Logging(Section):
    store: Literal["victorialogs", "opensearch", "elasticsearch", "none"] = "victorialogs"
    """Where the logs of all pods and the journals of all hosts are kept. `opensearch` comes with Dashboards,
    `elasticsearch` with Kibana, both with Fluentd. With another value, the store that this program installed is removed
    with all lines."""
    retention: Days = "7d"
    """Older lines are deleted, by whole days. The oldest days are deleted earlier when they fill 80% of the volume."""
    volume: Size = "10Gi"
    """The size of the volume (`storage.class`). Without a storage class the lines are lost with the pod; the size limit
    is the same."""
    node_port: NodePort = 30428
    """The port of the store on every node, for its web page and the journals of hosts."""
    allow_from: tuple[Cidr, ...] = ()
    """Networks that may use the LoadBalancer address of the store. Default: `network.node_cidr`, or the hosts."""
    user: LoginName = "admin"
    password: SecretSource = SecretSource(generate=True)
    """`mlops-infra logging password` prints it. Hosts have another one, with which they can only add lines."""
    memory: Size = "2Gi"
    """Reserved for OpenSearch or Elasticsearch; half of it is Java's heap."""
    logstash: bool = False
    """With OpenSearch or Elasticsearch: Fluentd sends its lines through Logstash, which reserves 2 GiB of memory."""
    pipelines: tuple[FileName, ...] = ()
    """Files with `filter` sections for Logstash, applied in this order. Input and output are there already."""

    @property
    def enabled(self) -> bool:
        return self.store != "none"

    @property
    def is_elk(self) -> bool:
        return self.store in ("opensearch", "elasticsearch")

    @property
    def parts(self) -> tuple[str, ...]:
        """The store, and Logstash if it is enabled."""
        return (self.store, *(["logstash"] if self.logstash else [])) if self.enabled else ()
