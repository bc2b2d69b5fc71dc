"""S3 by SeaweedFS, for platforms that have not run `ml migrate`. templates/seaweedfs.sh.j2 administers it.

Each pod has a master, a volume server and a filer; the names of objects are in PostgreSQL.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime

from mlops_infra.addons.ml.shared import NAMESPACE, S3_PORT, Stores
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import OWN_BUCKETS, SEAWEEDFS
from mlops_infra.phases.addon.objects import Manifest, container, secret
from mlops_infra.phases.host.toml import to_toml

__all__ = ["replication", "seaweedfs_objects"]

_SETTINGS = "/etc/seaweedfs"
_METRICS = 9327
_TABLE = (
    "CREATE TABLE IF NOT EXISTS filemeta (dirhash BIGINT, name VARCHAR(65535), directory VARCHAR(65535), meta bytea, "
    "PRIMARY KEY (dirhash, name))"
)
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
_FIRST_WRITE = "echo fs.mkdir /started | timeout 20 weed shell -filer=localhost:8888 >/dev/null 2>&1"
"""Until its first write a filer of 4.18 asks the database 400 times a second, with half a core (SeaweedFS 9035)."""


def replication(cluster: Cluster) -> str:
    """In SeaweedFS' notation. With three copies on three nodes, writes would stop while one is down."""
    return "001" if cluster.ml_replicas > 1 else "000"


def seaweedfs_objects(stores: Stores) -> tuple[Manifest, ...]:
    files, pod = _files(stores), _pod(stores)
    notes = stores.connect(pod, "database", settings=files) | {"prometheus.io/scrape": "true"}
    return secret(SEAWEEDFS, NAMESPACE, files), stores.servers(SEAWEEDFS, pod, notes)


def _programs(stores: Stores) -> list[Manifest]:
    """Not `weed server`, which is all three: in 4.18 it sends calls for other servers to itself (SeaweedFS 9254)."""
    cluster = stores.cluster
    domain = f"{SEAWEEDFS}.{NAMESPACE}.svc.{cluster.network.dns_domain}"
    peers = ",".join(f"{SEAWEEDFS}-{number}.{domain}:9333" for number in range(cluster.ml_replicas))
    # With HTTP the master would give the tokens for all data to anybody.
    options = {
        "filer": (f"-master={peers}", "-disableHttp", "-s3", f"-s3.config={_SETTINGS}/s3.json", "-s3.port.iceberg=0"),
        "volume": (f"-master={peers}", "-dir=/data/store", "-max=0", "-preStopSeconds=3"),
        "master": (
            f"-peers={peers if cluster.ml_replicas > 1 else 'none'}", "-mdir=/data/store", "-disableHttp",
            f"-defaultReplication={replication(cluster)}", "-volumeSizeLimitMB=1024", "-electionTimeout=3s",
            "-telemetry=false",
        ),
    }  # fmt: skip
    made = []
    for metrics, (name, own) in enumerate(options.items(), _METRICS):
        words = ("-logtostderr=true", name, f"-ip=$(POD).{domain}", "-ip.bind=0.0.0.0", f"-metricsPort={metrics}", *own)
        # Prometheus scrapes every port that is named here.
        program = container(
            name, stores.image("seaweedfs"), words, ports={f"{name}-metrics": metrics}, cpu="20m", memory="96Mi",
            mounts={"/data": "data", _SETTINGS: "settings", "/tmp": "tmp"},  # noqa: S108 - in the container
            command=["weed"], env=[{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        )  # fmt: skip
        if number := {"filer": S3_PORT, "volume": 8080}.get(name):
            asked = {"path": "/healthz", "port": number}
            program["readinessProbe"] = {"httpGet": asked, "periodSeconds": 3, "failureThreshold": 10}
        if name == "filer":
            # Not a hook, which would keep the master of this pod from starting. A failed write does not hold it up.
            once = f"wget -qO /dev/null http://127.0.0.1:{S3_PORT}/healthz && {{ {_FIRST_WRITE} || :; }}"
            patience = {"periodSeconds": 2, "timeoutSeconds": 30, "failureThreshold": 1800}
            program["startupProbe"] = {"exec": {"command": ["sh", "-c", once]}, **patience}
        made.append(program)
    return made


def _pod(stores: Stores) -> Manifest:
    table = container(
        "table", stores.image("postgres"), (f"until psql -qc '{_TABLE}'; do sleep 2; done",), ports={}, cpu="10m",
        memory="16Mi", command=["sh", "-c"], env=[{"name": "PGCONNECT_TIMEOUT", "value": "3"}],
    )  # fmt: skip
    folder = container(
        "folder", stores.image("python"), (_SYNCHRONOUS,), ports={}, cpu="10m", memory="16Mi",
        mounts={"/data": "data"}, command=["python3", "-c"],
    )  # fmt: skip
    return {
        "dnsConfig": {"options": [{"name": "ndots", "value": "2"}]},
        "initContainers": [folder, table],
        "containers": _programs(stores),
        "volumes": [{"name": "settings", "secret": {"secretName": SEAWEEDFS}}, {"name": "tmp", "emptyDir": {}}],
    }


def _files(stores: Stores) -> dict[str, str]:
    """Flannel enforces no NetworkPolicy, so every port needs a token, a key or the certificate."""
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

    # The services of earlier releases use the id `platform` until they are restarted.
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
