"""Turns the batches of each kind of sender into documents with ids, so that a batch can be sent again."""

import hashlib
import json
import time
from collections.abc import Callable, Iterator
from urllib.parse import parse_qs

from mlops_infra.addons.logging.programs.store import parsed


def from_fluentd(body: bytes, _: str) -> Iterator[tuple[str, bytes]]:
    """Reads a bulk request. Other actions than `create` would let a node change or read the lines of others."""
    lines = body.splitlines()
    for action, document in zip(lines[::2], lines[1::2], strict=True):
        yield str(json.loads(action)["create"]["_id"]), json.dumps(dict(parsed(document))).encode()


def from_logstash(body: bytes, _: str) -> Iterator[tuple[str, bytes]]:
    """Reads a list of events. A filter may have split one, so Fluentd's id is only a part of the new one."""
    for event in parsed(body):
        key = id_of(json.dumps(event, sort_keys=True))
        event.pop("_hash", None)
        yield key, json.dumps(event).encode()


def from_journal(body: bytes, query: str) -> Iterator[tuple[str, bytes]]:
    """Reads lines of journalctl, as hosts send them to VictoriaLogs."""
    host = parse_qs(query)["extra_fields"][0].removeprefix("host=")
    for entry in map(parsed, body.splitlines()):
        seconds, micro = divmod(int(entry["__REALTIME_TIMESTAMP"]), 10**6)
        at = time.strftime(f"%Y-%m-%dT%H:%M:%S.{micro:06}Z", time.gmtime(seconds))
        document = {"@timestamp": at, "host": host, "message": str(entry.pop("MESSAGE", ""))}
        document |= {name: value for name, value in entry.items() if not name.startswith(("__", "_BOOT_ID"))}
        yield id_of(host + entry["__CURSOR"]), json.dumps(document).encode()


def id_of(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


SENDERS: dict[str, Callable[[bytes, str], Iterator[tuple[str, bytes]]]] = {
    "/_bulk": from_fluentd,
    "/insert/logstash": from_logstash,
    "/insert/jsonline": from_journal,
}
