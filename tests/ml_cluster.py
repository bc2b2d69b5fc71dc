"""A cluster.yaml with the ML services, for their tests."""

from reference_platform import reference_cluster

DATABASE = {"address": "db.example.org", "name": "ml", "user": "ml", "password": {"env": "A"}}
S3 = {"bucket": "site", "prefix": "ml/", "access_key": {"env": "A"}, "secret_key": {"env": "A"}}
BACKUP = {"copies": [{"name": "s3", "s3": S3}], "volumes": {"enabled": True, "claims": ["shop/*"]}}


def cluster(workers=3, ml=(), **more):
    hosts = {
        "masters": [{"name": "m1", "address": "10.0.1.1"}],
        "workers": [{"name": f"w{n}", "address": f"10.0.2.{n + 1}"} for n in range(workers)],
    }
    document = {"ingress": {"domain": "ml.example.org"}, "versions": {"kubernetes": "1.34.3"}, "backup": BACKUP}
    document["kubelet"] = {"config": {"imageGCHighThresholdPercent": 90}}
    document |= {"ml": {"tracking": True, "registry": True, "queue": True, **dict(ml)}, **more}
    return reference_cluster({"name": "site", "ssh": {"user": "o"}, "hosts": hosts, **document})
