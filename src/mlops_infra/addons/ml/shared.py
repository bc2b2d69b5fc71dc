"""What the ML services share: names, and how they reach the database and the object store."""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from dataclasses import dataclass

from mlops_infra.addons.ingress.names import ingress_for
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.sections.ml import GARAGE, OWN_BUCKETS, SINGLE_GARAGE
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.phases.addon.manifests import find_object, manifests
from mlops_infra.phases.addon.objects import Manifest, labels, secret
from mlops_infra.phases.addon.placement import spread
from mlops_infra.phases.context import PhaseContext

__all__ = [
    "ADMIN",
    "CERTIFICATES",
    "DATABASE",
    "NAMESPACE",
    "REGION",
    "ROOT",
    "S3_PORT",
    "STATE",
    "Stores",
    "has_dump",
    "instances_of",
    "public_host",
    "secret_sources",
]

NAMESPACE = "mlops-ml"
DATABASE = "postgres"
"""The name of CloudNativePG's Cluster."""
STATE = ApiObject("v1", "ConfigMap", "state", NAMESPACE)
"""Notes on what was done, and on which object store has the objects."""
S3_PORT, REGION = 8333, "us-east-1"
ROOT, ADMIN = "ml-stores", "mlflow-admin"
"""The secret from which those between the services are derived, and the password of MLflow's administrator."""
CERTIFICATES = "/etc/site-ca"
"""Where pods have the CAs of the site's own stores."""


def has_dump(cluster: Cluster) -> bool:
    """Whether a pod collects the data of our stores for the backups of volumes."""
    return cluster.ml.has_own_stores and cluster.backup.saves_volumes and cluster.storage.is_ours


def instances_of(cluster: Cluster, store: str) -> int:
    return {GARAGE: 3, SINGLE_GARAGE: 1}.get(store, cluster.ml_replicas)


def public_host(cluster: Cluster, name: str) -> str:
    """What clients outside connect to: with the port of the load balancer, unless it is the default."""
    port = cluster.lb.ingress.https_port
    return f"{name}.{cluster.ingress.domain}" + (f":{port}" if haproxy_hosts(cluster) and port != 443 else "")


def secret_sources(cluster: Cluster) -> dict[str, SecretSource]:
    ml, found = cluster.ml, {ROOT: SecretSource(generate=True)}
    if ml.tracking:
        found[ADMIN] = ml.password
    if ml.database and ml.needs_database:
        found["ml-database"] = ml.database.password
    if ml.s3:
        found |= {"ml-access-key": ml.s3.access_key, "ml-secret-key": ml.s3.secret_key}
    return found


@dataclass(frozen=True, slots=True)
class Stores:
    """The database and the object store, ours or the site's, as pods use them."""

    cluster: Cluster
    context: PhaseContext

    def derived(self, *purpose: object) -> str:
        """64 hex digits that reveal nothing about ROOT or `purpose`: a secret, or a digest of secrets."""
        return hmac.new(self.context.secrets[ROOT].reveal().encode(), repr(purpose).encode(), "sha256").hexdigest()

    @property
    def database(self) -> dict[str, str]:
        """As variables of libpq, so that no URL contains the password."""
        if (site := self.cluster.ml.database) is None:
            own = {"PGHOST": f"{DATABASE}-rw", "PGPORT": "5432", "PGDATABASE": "ml", "PGUSER": "ml"}
            return own | {"PGPASSWORD": self.derived("database"), "PGSSLMODE": "require"}
        found = {"PGHOST": site.address, "PGPORT": str(site.port), "PGDATABASE": site.name, "PGUSER": site.user}
        found |= {"PGPASSWORD": self.context.secrets["ml-database"].reveal(), "PGSSLMODE": "prefer"}
        verified = {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": f"{CERTIFICATES}/ml.database.ca_file"}
        return found | (verified if site.ca_file else {})

    @property
    def garage_token(self) -> str:
        return self.derived("garage", "admin")

    def key(self, bucket: str = "") -> tuple[str, str]:
        """The id and the secret of the key that opens one of OWN_BUCKETS in our store; without one, all buckets."""
        purpose = ("s3", bucket) if bucket else ("s3",)
        return f"GK{self.derived(*purpose, 'id')[:24]}", self.derived(*purpose)

    def s3(self, bucket: str = "") -> dict[str, str]:
        """The variables of the AWS SDKs, with the key for this bucket. The site's own store has one key for all."""
        if (site := self.cluster.ml.s3) is None:
            keys = dict(zip(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), self.key(bucket), strict=True))
            return keys | {"AWS_DEFAULT_REGION": REGION, "AWS_ENDPOINT_URL": f"http://s3:{S3_PORT}"}
        found = {
            "AWS_ACCESS_KEY_ID": self.context.secrets["ml-access-key"].reveal(),
            "AWS_SECRET_ACCESS_KEY": self.context.secrets["ml-secret-key"].reveal(),
            "AWS_DEFAULT_REGION": site.region,
            "AWS_ENDPOINT_URL": site.endpoint,
            "AWS_CA_BUNDLE": site.ca_file and f"{CERTIFICATES}/ml.s3.ca_file",
        }
        return {name: value for name, value in found.items() if value}

    def place(self, name: str) -> tuple[str, str]:
        """The bucket and the folder in it for one of OWN_BUCKETS."""
        site = self.cluster.ml.s3
        return (site.bucket, f"{site.prefix}{name}") if site else (name, "")

    def secrets(self) -> tuple[Manifest, ...]:
        made = {**self._variables, "site-ca": self._certificates}
        return tuple(secret(name, NAMESPACE, content) for name, content in made.items() if content)

    def connect(self, template: Manifest, *stores: str, settings: object = "") -> None:
        """Gives all containers of a pod template the variables of these Secrets: `database`, `s3` or `s3-BUCKET`.

        An annotation replaces the pod when they change, or the `settings` in its own Secret.
        """
        pod, meta = template["spec"], template["metadata"]
        pod |= {"automountServiceAccountToken": False, "enableServiceLinks": False}
        if self._certificates:
            pod["volumes"].append({"name": "site-ca", "secret": {"secretName": "site-ca"}})
        for one in (*pod.get("initContainers", ()), *pod["containers"]):
            one["envFrom"] = [*one.get("envFrom", ()), *({"secretRef": {"name": name}} for name in stores)]
            if self._certificates:
                one.setdefault("volumeMounts", []).append({"name": "site-ca", "mountPath": CERTIFICATES})
        used = [self._variables[name] for name in stores]
        mark = self.derived("config", used, self._certificates, settings)[:16]
        meta["annotations"] = {"mlops-infra/config": mark, **meta.get("annotations", {})}

    def served(self, name: str, objects: Sequence[Manifest], *stores: str, settings: object) -> tuple[Manifest, ...]:
        """The objects of a service with its Ingress. Its pods are spread over the nodes and connected to the stores."""
        template = find_object(objects, "Deployment", name, what=name)["spec"]["template"]
        self.connect(template, *stores, settings=settings)
        spread(template["spec"], labels(name))
        return *objects, *ingress_for(self.cluster, name, NAMESPACE, name, streams=True)

    def claim_size(self, name: str) -> str:
        """The size for the claims of a store or of the dump. The API would refuse another one than they have."""
        return dict(self.cluster.ml.running.sizes).get(name, self.cluster.ml.volume)

    def servers(self, name: str, pod: Manifest) -> tuple[Manifest, ...]:
        """The StatefulSet of an object store with this pod template, its Service and its disruption budget."""
        size, replicas = self.claim_size(name), instances_of(self.cluster, name)
        return manifests("ml/object-store", self.cluster, name=name, pod=pod, size=size, replicas=replicas)

    @property
    def _variables(self) -> dict[str, dict[str, str]]:
        database = self.database if self.cluster.ml.needs_database else {}
        return {"database": database, "s3": self.s3(), **{f"s3-{name}": self.s3(name) for name in OWN_BUCKETS}}

    @property
    def _certificates(self) -> dict[str, str]:
        return {key: text for key, text in self.context.texts.items() if key.startswith("ml.")}
