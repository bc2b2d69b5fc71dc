"""S3 by Garage. Its image has no shell: the keeper sets it up through the admin API."""

from __future__ import annotations

from mlops_infra.addons.ml.shared import NAMESPACE, REGION, S3_PORT, Stores, instances_of
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, config_map, secret
from mlops_infra.phases.host.toml import to_toml

__all__ = ["garage_objects", "peers_digest"]

_RPC_PORT, _ADMIN_PORT = 3901, 3903


def peers_digest(stores: Stores) -> str:
    """A value that changes with the secret by which the instances know each other."""
    return stores.derived("peers")[:16]


def garage_objects(stores: Stores, name: str) -> tuple[Manifest, ...]:
    files = {"garage.toml": to_toml(_settings(instances_of(stores.cluster, name)))}
    secrets = {"GARAGE_RPC_SECRET": stores.derived("garage", "rpc"), "GARAGE_ADMIN_TOKEN": stores.garage_token}
    mark, copies = stores.derived("config", files)[:16], instances_of(stores.cluster, name)
    (pod,) = manifests("ml/garage-pod", stores.cluster, name=name, mark=mark, peers=peers_digest(stores), copies=copies)
    return config_map(name, NAMESPACE, files), secret(name, NAMESPACE, secrets), *stores.servers(name, pod)


def _settings(copies: int) -> Manifest:
    """docs/decisions/0026-garage-is-the-object-store.md has the reasons for the engine."""
    return {
        "metadata_dir": "/data/meta",
        "data_dir": "/data/blocks",
        "replication_factor": copies,
        "db_engine": "lmdb",
        "metadata_fsync": True,
        "data_fsync": True,
        "metadata_auto_snapshot_interval": "6h",
        # Models and layers are compressed already.
        "compression_level": "none",
        # The time for an upload grows with the square of its blocks. Clients send parts that are multiples of this.
        "block_size": "4MiB",
        "block_ram_buffer_max": "128MiB",
        # A read waits this long for a frozen instance: half of what boto3 waits. With 10 s, uploads to busy nodes fail.
        "rpc_timeout_msec": 30_000,
        "rpc_ping_timeout_msec": 5_000,
        "rpc_bind_addr": f"0.0.0.0:{_RPC_PORT}",
        "s3_api": {"api_bind_addr": f"0.0.0.0:{S3_PORT}", "s3_region": REGION},
        "admin": {"api_bind_addr": f"0.0.0.0:{_ADMIN_PORT}"},
    }
