"""Checks of the site's own PostgreSQL and S3: values that are valid, but cannot be meant."""

from __future__ import annotations

import re
from collections.abc import Iterator
from urllib.parse import urlsplit

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.sections.backup import S3Destination

__all__ = ["check_site_stores"]

_ITSELF = re.compile(r"(.*\.)?localhost|127(\.\d+){3}|0\.0\.0\.0|::1?")
_REACHABLE = "write an address of the server that all nodes can reach"


def check_site_stores(cluster: Cluster) -> Iterator[ConfigFinding]:
    """All are warnings: a platform that runs with such a value keeps its meaning."""
    ml, found = cluster.ml, list[tuple[Keys, str, str]]()
    if ml.database and _ITSELF.fullmatch(ml.database.address):
        found.append((("ml", "database", "address"), f"in a pod, {ml.database.address} is that pod", _REACHABLE))
    stores: dict[Keys, S3Destination | None] = {("ml", "s3"): ml.s3}
    stores |= {("backup", "copies", index, "s3"): one.s3 for index, one in enumerate(cluster.backup.copies)}
    for keys, store in stores.items():
        found += (((*keys, key), message, hint) for key, message, hint in (_doubts(store) if store else ()))
    if ml.s3 and _ITSELF.fullmatch(host := urlsplit(ml.s3.endpoint or "").hostname or ""):
        found.append((("ml", "s3", "endpoint"), f"in a pod, {host} is that pod", _REACHABLE))
    if ml.s3 and (prefix := ml.s3.prefix) and not prefix.endswith("/"):
        message = f"the folders are named {prefix}mlflow and {prefix}images"
        found.append((("ml", "s3", "prefix"), message, f"before the first use, write `{prefix}/`; no data is moved"))
    yield from (ConfigFinding(*one, warning=True) for one in found)


def _doubts(store: S3Destination) -> Iterator[tuple[str, str, str]]:
    """Key, message and hint."""
    url = urlsplit(store.endpoint or "")
    if not 3 <= len(store.bucket) <= 63:
        yield "bucket", f"S3 allows no bucket named {store.bucket}", "its name has 3 to 63 characters"
    # A server may have the name of its bucket, as in backups.example.com.
    is_in_host = re.match(rf"{re.escape(store.bucket)}\.(s3[.-]|.*\.(digitaloceanspaces|r2\.))", url.hostname or "")
    if is_in_host or url.path.strip("/"):
        where = "the bucket's name" if is_in_host or store.bucket in url.path.split("/") else "a path"
        host = url.netloc.removeprefix(f"{store.bucket}.") if is_in_host else url.netloc
        yield "endpoint", f"the endpoint contains {where}, and clients add the bucket", f"write {url.scheme}://{host}"
    if (url.scheme, url.port) in (("http", 443), ("https", 80)):
        yield "endpoint", f"port {url.port} is not that of {url.scheme}", "correct the scheme or the port"
    if store.prefix.startswith("/") or {"", ".", ".."} & {*store.prefix.split("/")[:-1]}:
        yield "prefix", "clients and stores disagree on names with empty folders, `.` or `..`", "write it like `team/`"
