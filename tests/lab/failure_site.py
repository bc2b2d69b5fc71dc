"""What the tests and the benchmark of failures share: settings, an application with a volume, a destination."""

import json
from urllib.parse import urlsplit

from ruamel.yaml import YAML

LB, DOMAIN = "10.110.190.21", "ml.example.test"
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
WORKERS = ("worker-1", "worker-2", "worker-3")


def merge(into, changes):
    """None removes a key."""
    for key, value in changes.items():
        if value is None:
            into.pop(key, None)
        elif isinstance(value, dict) and isinstance(into.get(key), dict):
            merge(into[key], value)
        else:
            into[key] = value


def configure(config, **changes):
    yaml = YAML()
    document = yaml.load(config)
    merge(document, changes)
    if (document.get("backup") or {}).get("copies"):
        # A destination takes the place of the declaration that there is none.
        document["backup"].pop("nowhere", None)
    yaml.dump(document, config)


def vault(run_on, host="lb-1", address=LB):
    """A copy destination on a host of the lab. `run_on(host, script)` returns the output of a script."""
    key = " ".join(run_on(host, "cat /etc/ssh/ssh_host_ed25519_key.pub").split()[:2])
    login = {"user": "root", "identity": ".mlops-infra/lab/id_ed25519", "host_key": key}
    return {"name": "vault", "ssh": {"address": address, "directory": "/srv/vault", **login}}


def database(name, *, node="", hook=""):
    """A StatefulSet in the namespace `shop`, whose pod NAME-0 has the claim data-NAME-0 at /data."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    program = {
        "name": "db",
        "image": "docker.io/library/busybox:1.36.1",
        "command": ["sh", "-c", "sleep 86400"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    pod = {"terminationGracePeriodSeconds": 1, "containers": [program]}
    if node:
        there = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
        preferred = [{"weight": 100, "preference": there}]
        pod["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    notes = {"mlops-infra.io/before-backup": hook} if hook else {}
    spec = {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}, "annotations": notes}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    meta = {"name": name, "namespace": "shop"}
    made = json.dumps({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": meta, "spec": spec})
    return (
        f"{KUBECTL} create namespace shop 2>/dev/null; {KUBECTL} apply -f - <<'END'\n{made}\n"
        f"END\n{KUBECTL} -n shop rollout status statefulset/{name} --timeout=120s"
    )


def fetch(lab, url, *words, through=""):
    """Status and body. `through`: the address to connect to."""
    parts = urlsplit(url)
    route = ("--resolve", f"{parts.hostname}:{443 if parts.scheme == 'https' else 80}:{through}") if through else ()
    said = lab.run("lab", "curl", "--", "-sg", "-m", "5", "-w", "%{http_code}", *route, *words, url).stdout
    return int(said[-3:] or 0), said[:-3]
