"""Central logs: the store, who may read it, and how long lines are kept."""

from __future__ import annotations

from typing import Any, Literal

from mlops_infra.model.sections.base import FileName, NodePort, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.units import Days, Size
from mlops_infra.model.sections.values import Cidr, LoginName

__all__ = ["LOG_PARTS", "PYTHON", "VMAUTH", "Logging", "log_images"]

LOG_PARTS = ("victorialogs", "opensearch", "elasticsearch", "logstash")
VMAUTH = "1.148.0"
"""The version of the proxy that checks passwords for every store."""
PYTHON = "library/python:3.13-slim"
"""The image on docker.io that runs our own scripts in pods."""


class Logging(Section):
    store: Literal["victorialogs", "opensearch", "elasticsearch", "none"] = "none"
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
        """Those of LOG_PARTS that are enabled."""
        return (self.store, *(["logstash"] if self.logstash else [])) if self.enabled else ()


def log_images(part: str, versions: Any) -> dict[str, str]:
    """The images of one of LOG_PARTS by their purpose. `versions`: an object with attributes such as `opensearch`."""
    fluentd = f"fluent/fluentd-kubernetes-daemonset:v{versions.fluentd}-debian"
    beside = {"vmauth": f"victoriametrics/vmauth:v{VMAUTH}", "sidecar": PYTHON}
    images = {
        "victorialogs": {
            "store": f"victoriametrics/victoria-logs:v{versions.victorialogs}",
            "collector": f"victoriametrics/vlagent:v{versions.victorialogs}",
            **beside,
        },
        "opensearch": {
            "store": f"opensearchproject/opensearch:{versions.opensearch}",
            "page": f"opensearchproject/opensearch-dashboards:{versions.opensearch}",
            "collector": f"{fluentd}-opensearch-1",
            **beside,
        },
        "elasticsearch": {
            "store": f"library/elasticsearch:{versions.elasticsearch}",
            "page": f"library/kibana:{versions.elasticsearch}",
            "collector": f"{fluentd}-elasticsearch8-1",
            **beside,
        },
        "logstash": {"logstash": f"library/logstash:{versions.elasticsearch}"},
    }
    return {purpose: f"docker.io/{image}" for purpose, image in images[part].items()}
