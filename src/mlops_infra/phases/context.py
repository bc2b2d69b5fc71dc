"""What phases need besides cluster.yaml: secrets, fetched files, and the first master of the cluster."""

from __future__ import annotations

import hmac
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from mlops_infra.core import Secret
from mlops_infra.phases.user_addons.inputs import Prepared
from mlops_infra.resources import LocalIndex

__all__ = ["TEXTFILES", "AptKey", "BackupInputs", "LoggingInputs", "MonitoringInputs", "PhaseContext"]

TEXTFILES = "/var/lib/prometheus/node-exporter"
"""node-exporter exports the metrics in *.prom files here: expiry of certificates, time of the last backup. It is the
default directory of Debian's package, and not below /var/lib/mlops-infra, which only root can read."""


@dataclass(frozen=True, slots=True)
class AptKey:
    """A repository's signing key: `source` is an https URL, or a path relative to cluster.yaml.

    `fingerprint` is 40 hex digits, or None where the user pins none for their own mirror. `renewed_at` has other URLs
    of the same key, for the time when the copy at `source` has expired.
    """

    source: str
    fingerprint: str | None
    renewed_at: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class MonitoringInputs:
    """Inputs of monitoring. `rules` and `dashboards`: texts of the user's files by name.

    `secrets`: of receivers and scrape jobs, by `secret_name` and `scrape_secret`. `groups`: the names of the groups in
    each of `rules`. `login`: the password of Prometheus and Alertmanager; empty without a login.
    """

    grafana_password: Secret = field(default_factory=lambda: Secret(""))
    secrets: Mapping[str, Secret] = field(default_factory=dict)
    rules: Mapping[str, str] = field(default_factory=dict)
    dashboards: Mapping[str, str] = field(default_factory=dict)
    groups: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    login: Secret = field(default_factory=lambda: Secret(""))


@dataclass(frozen=True, slots=True)
class LoggingInputs:
    """The passwords of the log store's three users, and the texts of the user's Logstash pipelines."""

    admin: Secret = field(default_factory=lambda: Secret(""))
    reader: Secret = field(default_factory=lambda: Secret(""))
    writer: Secret = field(default_factory=lambda: Secret(""))
    pipelines: tuple[str, ...] = field(default=(), repr=False)


@dataclass(frozen=True, slots=True)
class BackupInputs:
    """Inputs of backups by hosts. `recipients`: public keys of age. `secrets` and `texts`: by `DESTINATION/what`.

    `site`: a tar of cluster.yaml and the files that it names, for bundles that are made without the workstation.
    `own`: the platform's own public key, also without a schedule; empty if it has none.
    """

    recipients: tuple[str, ...] = ()
    secrets: Mapping[str, Secret] = field(default_factory=dict)
    texts: Mapping[str, str] = field(default_factory=dict)
    site: bytes = field(default=b"", repr=False)
    own: str = ""
    volumes_password: Secret = field(default_factory=lambda: Secret(""))


@dataclass(frozen=True, slots=True)
class PhaseContext:
    """Values that `app` resolves before phases are created. Only the callables do I/O."""

    stats_password: Secret
    manifest: Callable[[str], bytes]
    """A release manifest by its name in the catalogue (`flannel`), with a checked sha256; for `parse_documents`."""
    apt_key: Callable[[AptKey], bytes]
    """The ASCII-armoured key, written by `phases.host.openpgp.check_key`. It may have expired."""
    copies: Mapping[str, Secret] = field(default_factory=dict)
    """Files for /var/lib/mlops-infra of every master, by name: `cluster.yaml`, `secrets.json`, `recipient`."""
    seed: str | None = None
    """The master that other nodes join through, from `kubeadm.first_master.choose_seed`. None: the file's first."""
    monitoring: MonitoringInputs = field(default_factory=MonitoringInputs)
    backup: BackupInputs = field(default_factory=BackupInputs)
    mirror_logins: Mapping[str, Secret] = field(default_factory=dict)
    """`user:password` by the host of a mirror's URL, with its port where the URL has one."""
    image_digests: Mapping[str, str] = field(default_factory=dict)
    """Digests (`sha256:…`) by full image name with tag."""
    logging: LoggingInputs = field(default_factory=LoggingInputs)
    maintenance: frozenset[str] = frozenset()
    """Nodes whose machine is in maintenance: HAProxy does not use them."""
    tls: Mapping[str, str] = field(default_factory=dict, repr=False)
    """`tls.crt` and `tls.key` of `ingress.tls`; empty without it."""
    addons: tuple[Prepared, ...] | None = None
    """The user's own. None: they are left as they are."""
    secrets: Mapping[str, Secret] = field(default_factory=dict)
    """All secrets of the platform, by name."""
    texts: Mapping[str, str] = field(default_factory=dict)
    """The contents of files that add-ons need, by their keys in cluster.yaml."""
    cached: Callable[[bytes, Callable[[], bytes]], bytes] = lambda _, make: make()
    """The result of a slow function, by a key that names all that it depends on. Not for secrets."""
    local_index: Callable[[str, AptKey], LocalIndex | None] = lambda _uri, _key: None
    """The verified index of a flat repository whose key has expired; None while the key is valid."""

    @property
    def scraper_password(self) -> Secret:
        """The password with which Prometheus reads HAProxy's metrics. It does not open the statistics page."""
        return Secret(hmac.new(self.stats_password.reveal().encode(), b"metrics", "sha256").hexdigest())
