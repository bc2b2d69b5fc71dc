"""S3 by SeaweedFS, for platforms that have not run `ml migrate`. templates/seaweedfs.sh.j2 administers it.

Each pod has a master, a volume server and a filer; the names of objects are in PostgreSQL.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime

from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import OWN_BUCKETS, SEAWEEDFS
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, secret
from mlops_infra.phases.host.toml import to_toml

__all__ = ["replication", "seaweedfs_objects"]

_SETTINGS = "/etc/seaweedfs"
_SYNCHRONOUS = """\
import array, fcntl, os
GET_FLAGS, SET_FLAGS, SYNC = 0x80086601, 0x40086602, 8
os.makedirs("/data/store", exist_ok=True)
folder, flags = os.open("/data/store", os.O_RDONLY), array.array("l", [0])
try:
    fcntl.ioctl(folder, GET_FLAGS, flags)
    flags[0] |= SYNC
    fcntl.ioctl(folder, SET_FLAGS, flags)
except OSError as error:
    print("writes to this file system are not synchronous:", error)
"""
"""As `chattr +S`, which new files inherit on ext4 and XFS. SeaweedFS 4.18 applies `fs.configure -fsync` neither to
writes through S3 nor to second copies (weed/s3api, weed/topology/store_replicate.go)."""


def replication(cluster: Cluster) -> str:
    """In SeaweedFS' notation. With three copies on three nodes, writes would stop while one is down."""
    return "001" if cluster.ml_replicas > 1 else "000"


def seaweedfs_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster, files = stores.cluster, _files(stores)
    domain = f"{SEAWEEDFS}.{NAMESPACE}.svc.{cluster.network.dns_domain}"
    peers = ",".join(f"{SEAWEEDFS}-{number}.{domain}:9333" for number in range(cluster.ml_replicas))
    values = {"domain": domain, "peers": peers, "replication": replication(cluster), "synchronous": _SYNCHRONOUS}
    (pod,) = manifests("ml/seaweedfs-pod", cluster, **values)
    stores.connect(pod, "database", settings=files)
    return secret(SEAWEEDFS, NAMESPACE, files), *stores.servers(SEAWEEDFS, pod)


def _files(stores: Stores) -> dict[str, str]:
    """Users' pods can connect to it, so every port needs a token, a key or the certificate."""
    database = stores.database
    pair = {"cert": f"{_SETTINGS}/tls.crt", "key": f"{_SETTINGS}/tls.key"}
    tokens = {
        name: {"key": stores.derived(name), "expires_after_seconds": 600,
               "read": {"key": stores.derived(name, "read"), "expires_after_seconds": 600}}
        for name in ("signing", "filer_signing")
    }  # fmt: skip
    grpc = {"ca": pair["cert"], **dict.fromkeys(("master", "volume", "filer", "s3", "client"), pair)}
    # Its driver reads the password and the CA from the variables. Connections to a dead primary must not be used long.
    names = {
        "enabled": True, "hostname": database["PGHOST"], "port": int(database["PGPORT"]),
        "database": database["PGDATABASE"], "username": database["PGUSER"], "sslmode": database["PGSSLMODE"],
        "connection_max_idle": 2, "connection_max_open": 30, "connection_max_lifetime_seconds": 10,
        "enableUpsert": True,
        "upsertQuery": 'INSERT INTO "%[1]s" (dirhash, name, directory, meta) VALUES ($1, $2, $3, $4) '
        "ON CONFLICT (dirhash, name) DO UPDATE SET directory = EXCLUDED.directory, meta = EXCLUDED.meta",
    }  # fmt: skip
    # Not upstream's `ec.encode`: on three nodes the loss of one would make that data unreadable.
    work = "lock\nvolume.fix.replication -apply\ns3.clean.uploads -timeAgo=24h\nfs.log.purge -daysAgo=7\nunlock"
    master = {"maintenance": {"scripts": work, "sleep_minutes": 10}, "volume_growth": {"copy_1": 2, "copy_2": 3}}
    return {
        "security.toml": to_toml({"jwt": tokens, "grpc": grpc}),
        "filer.toml": to_toml({"leveldb2": {"enabled": False}, "postgres": names}),
        "master.toml": to_toml({"master": master}),
        "s3.json": json.dumps({"identities": _identities(stores)}),
        **_certificate(stores),
    }


def _identities(stores: Stores) -> list[Manifest]:
    def identity(name: str, actions: list[str], *keys: tuple[str, str]) -> Manifest:
        logins = [{"accessKey": id_, "secretKey": key} for id_, key in keys]
        return {"name": name, "credentials": logins, "actions": actions}

    # A running service may have the id `platform` until it is restarted.
    made = [identity("platform", ["Admin"], stores.key(), ("platform", stores.key()[1]))]
    rights = ("Read", "List", "Write")
    return made + [identity(one, [f"{right}:{one}" for right in rights], stores.key(one)) for one in OWN_BUCKETS]


def _certificate(stores: Stores) -> dict[str, str]:
    """A certificate that is its own CA, and its key. Signatures of Ed25519 are not random, so it is always the same."""
    from cryptography.hazmat.primitives import serialization as forms  # a shared library that few commands need
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(stores.derived("grpc")))
    start, end = datetime(2020, 1, 1, tzinfo=UTC), datetime(2120, 1, 1, tzinfo=UTC)

    def sign() -> bytes:
        from cryptography import x509  # takes 50 ms

        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, SEAWEEDFS)])
        made = x509.CertificateBuilder(name, name, key.public_key(), 1, start, end)
        signed = made.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True).sign(key, None)
        return signed.public_bytes(forms.Encoding.PEM)

    content = f"CA {SEAWEEDFS} {start} {end} ".encode() + key.public_key().public_bytes_raw()
    private = key.private_bytes(forms.Encoding.PEM, forms.PrivateFormat.PKCS8, forms.NoEncryption())
    return {"tls.crt": stores.context.cached(content, sign).decode(), "tls.key": private.decode()}
