"""OpenSearch and Elasticsearch, whose indices the sidecar keeps, and to which it passes new lines as `create` only."""

import json
import time
from collections.abc import Iterable
from typing import Any

from mlops_infra.addons.logging.programs.output import say
from mlops_infra.addons.logging.programs.store import MOST_GROUPS, Count, Groups, Store
from mlops_infra.common.json_types import Json


class Search(Store):
    """OpenSearch or Elasticsearch, without their lifecycle plugins: numbered indices behind one alias."""

    def __init__(self, settings: Json) -> None:
        super().__init__(settings)
        self.alias: str = settings["index"]
        self.refused = 0

    def api(self, method: str, path: str, body: Json | None = None) -> Any:
        return json.loads(self.ask(method, path, json.dumps(body).encode() if body else None))

    def check(self) -> None:
        self.ask("GET", f"/_alias/{self.alias}", timeout=3)

    def indices(self) -> list[Json]:
        """Returns the indices, the oldest first. The last one is written to."""
        return list(self.api("GET", f"/_cat/indices/{self.alias}-*?format=json&bytes=b&h=index,ss,cd&s=index"))

    def maintain(self) -> None:
        """Deletes old indices, and starts a new one every day. Deleting comes first: a full disk blocks the rest."""
        indices, limit = self.indices(), self.settings["most_bytes"]
        used = sum(int(index["ss"] or 0) for index in indices)
        while len(indices) > 1:
            # An index got its last line when the next one was created.
            if used <= limit and time.time() - int(indices[1]["cd"]) / 1000 < self.settings["retention"]:
                break
            oldest = indices.pop(0)
            self.api("DELETE", f"/{oldest['index']}")
            used -= int(oldest["ss"] or 0)
            say(f"deleted the index {oldest['index']}")
        self.api("PUT", f"/_index_template/{self.alias}", self.template())
        if not indices:
            self.api("PUT", f"/{self.alias}-000001", {"aliases": {self.alias: {"is_write_index": True}}})
        self.api("POST", f"/{self.alias}/_rollover", {"conditions": {"max_age": "1d", "max_size": f"{limit // 8}b"}})

    def template(self) -> Json:
        word = {"type": "keyword", "ignore_above": 1024}
        is_opensearch = self.api("GET", "/")["version"].get("distribution") == "opensearch"
        # As objects, the labels `app` and `app.kubernetes.io/name` would refuse each other.
        flat = {"type": "flat_object" if is_opensearch else "flattened"}
        pod: Json = dict.fromkeys(("namespace_name", "pod_name", "container_name", "container_image"), word)
        # Fluentd's name, and vlagent's for queries that fit both stores.
        pod |= {"labels": flat, "pod_namespace": {"type": "alias", "path": "kubernetes.namespace_name"}}
        fields = {
            "@timestamp": {"type": "date_nanos"},
            "message": {"type": "text"},
            "kubernetes": {"dynamic": False, "properties": pod},
            "user": {"dynamic": False, "properties": {"username": word}},
            "annotations": {"enabled": False},
        }
        words = [{"words": {"match_mapping_type": "string", "mapping": word}}]
        settings = {"number_of_replicas": 0, "codec": "best_compression", "refresh_interval": "2s"}
        return {
            "index_patterns": [f"{self.alias}-*"],
            "priority": 200,  # Elasticsearch's own templates and Fluentd's have 100
            "template": {
                "settings": settings | {"max_result_window": self.settings["most_lines"]},
                "mappings": {"date_detection": False, "dynamic_templates": words, "properties": fields},
            },
        }

    def state(self) -> dict[str, float]:
        (node,) = self.api("GET", "/_nodes/_local/stats/fs")["nodes"].values()
        blocks = self.ask("GET", f"/{self.alias}/_settings/index.blocks.*")
        return {
            "used_bytes": sum(int(index["ss"] or 0) for index in self.indices()),
            "free_bytes": node["fs"]["total"]["available_in_bytes"],
            "read_only": int(b'"true"' in blocks),
            "refused_lines_total": self.refused,
        }

    def groups(self, count: Count) -> Groups:
        asked: list[Json] = [
            {"range": {"@timestamp": {"gte": "now-5m"}}},
            *({"term": {field: value}} for field, value in count.fields.items()),
        ]
        asked.append({"bool": {"should": [{"match_phrase": {"message": phrase}} for phrase in count.phrases]}})
        sources = [{name: {"terms": {"field": field}}} for name, field in count.labels.items()]
        by = {"by": {"composite": {"size": 2000, "sources": sources}}}
        found = self.api(
            "POST", f"/{self.alias}/_search", {"size": 0, "query": {"bool": {"filter": asked}}, "aggs": by}
        )
        for group in sorted(found["aggregations"]["by"]["buckets"], key=lambda group: -group["doc_count"])[
            :MOST_GROUPS
        ]:
            yield [group["key"][name] for name in count.labels], group["doc_count"]

    def create(self, entries: Iterable[tuple[str, bytes]]) -> Json:
        """Stores documents by id: what is there already is not stored again. Returns the answer of the bulk API.

        Raises OSError if the batch has to be sent again, as at a full disk.
        """
        body = b"".join(b'{"create":{"_id":%s}}\n%s\n' % (json.dumps(key).encode(), text) for key, text in entries)
        answer: Json = json.loads(self.ask("POST", f"/{self.alias}/_bulk?require_alias=true", body, timeout=300))
        failed = [item["create"] for item in answer["items"] if item["create"]["status"] not in (201, 409)]
        if later := [result for result in failed if result["status"] != 400]:
            raise OSError(later[0]["error"]["reason"])
        if failed:
            self.refused += len(failed)
            say(f"the store refuses {len(failed)} lines: {failed[0]['error']['reason'][:300]}")
        return answer
