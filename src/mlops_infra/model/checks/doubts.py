"""Valid values that probably do not mean what was meant. They keep their meaning, and get a warning that names it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.loading.tree import Keys, spell
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.model.sections.secret import SecretSource

__all__ = ["check_doubts", "respelled"]


def check_doubts(cluster: Cluster, document: Mapping[str, Any]) -> Iterator[ConfigFinding]:
    """`document` is the file without defaults, whose numbers have their spelling."""
    for keys, message, hint in (*_times(cluster), *_numbers(cluster, document), *_domain(cluster)):
        yield ConfigFinding(keys, message, hint, warning=True)


def respelled(cluster: Cluster, document: Mapping[str, Any]) -> dict[Keys, tuple[str, str]]:
    """Numbers such as `007` where text is wanted, each as the plain number that a platform may have, and as written."""
    return {
        keys: (str(int(written)), read)
        for keys, written, read in _pairs(document, cluster, ())
        if isinstance(read, str) and isinstance(written, int) and not isinstance(written, bool)
        if read == str(written) != str(int(written))
    }


def _domain(cluster: Cluster) -> Iterator[tuple[Keys, str, str]]:
    if (domain := cluster.ingress.domain) and is_address(domain):
        message = f"`ingress.domain` is an IP address: no browser opens a name such as grafana.{domain}"
        yield ("ingress", "domain"), message, "write a domain such as ml.example.com"


def _times(cluster: Cluster) -> Iterator[tuple[Keys, str, str]]:
    for name, text in cluster.lb.timeouts if haproxy_hosts(cluster) else ():
        # The usual 5000 and 50000 are milliseconds; whole hours are seconds.
        is_short = text.isdecimal() and 0 < float(text) < (1000 if name in ("connect", "check") else 10_000)
        if is_short or (text.isdecimal() and 0 < float(text) <= 86400 and float(text) % 3600 == 0):
            message = f"`lb.timeouts.{name}` is {text} milliseconds: it has no unit"
            yield ("lb", "timeouts", name), message, f"write {text}s or {text}ms"
    if (delay := cluster.backup.schedule.delay).isdecimal() and delay.strip("0"):
        message = f"`backup.schedule.delay` is {delay} seconds: it has no unit"
        yield ("backup", "schedule", "delay"), message, f"write {delay}min or {delay}s"
    for keys, text in (
        (("monitoring", "prometheus", "retention"), cluster.monitoring.prometheus.retention),
        (("monitoring", "backup_max_age"), cluster.monitoring.backup_max_age),
    ):
        if re.fullmatch(r"[0-9]{1,2}m", text) and cluster.monitoring.enabled:
            months = int(text[:-1])
            yield keys, f"`{spell(keys)}` is {months} minutes, not months", f"for months write {months * 30}d"


def _numbers(cluster: Cluster, document: Mapping[str, Any]) -> Iterator[tuple[Keys, str, str]]:
    for keys, written, read in _pairs(document, cluster, ()):
        text = str(written)
        if isinstance(written, bool) and isinstance(read, int | float) and not isinstance(read, bool):
            yield keys, f"`{spell(keys)}` is the number {read:g}, not a switch", "write a number"
        elif isinstance(read, int) and re.fullmatch(r"[0-9]{1,3}\.000", text):
            yield keys, f"`{spell(keys)}` is {read}: the point is a decimal point", f"write {text.replace('.', '')}"
        elif isinstance(read, int) and not isinstance(read, bool) and re.fullmatch(r"0[0-7]*[1-7][0-7]+", text):
            yield keys, f"`{spell(keys)}` is {int(read)}, not an octal number", "write it without the leading zero"
    for keys, (number, text) in respelled(cluster, document).items():
        message = f"`{spell(keys)}` is the text {text}; a platform that has {number} from the first release keeps that"
        yield keys, message, f'write "{text}" or {number}'


def _pairs(written: Any, read: Any, keys: Keys) -> Iterator[tuple[Keys, Any, Any]]:
    """Each plain value of the file, and what the model has made of it."""
    if isinstance(read, SecretSource):
        return
    if isinstance(read, Section):
        read = {key: value for key, (_, value) in zip(type(read).file_keys(), read, strict=True)}
    if isinstance(written, Mapping):
        for key in written if isinstance(read, Mapping) else ():
            yield from _pairs(written[key], read.get(key), (*keys, key))
    elif isinstance(written, list):
        for index, pair in enumerate(zip(written, read if isinstance(read, list | tuple) else (), strict=False)):
            yield from _pairs(*pair, (*keys, index))
    else:
        yield keys, written, read
