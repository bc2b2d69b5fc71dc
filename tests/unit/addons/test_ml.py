"""The ML services and the queue: their checks of cluster.yaml, their objects, and what they refuse."""

import json
import shutil
from dataclasses import replace
from functools import partial
from pathlib import Path

import bcrypt
import pytest

from mlops_infra.core import ABSENT, Facts, Secret
from mlops_infra.lab.mirror.golang import Toolchain
from mlops_infra.lab.mirror.recipes import recipe_of
from mlops_infra.model.checks.ml import check_ml
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addons.images import images_in
from mlops_infra.phases.addons.ml.addon import ML
from mlops_infra.phases.addons.ml.database import CLUSTER
from mlops_infra.phases.addons.ml.object_store import SERVERS, object_store_objects
from mlops_infra.phases.addons.ml.registry import node_file, password_hash
from mlops_infra.phases.addons.ml.shared import ROOT, Stores
from mlops_infra.phases.addons.queue.addon import QUEUE
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.volumes import volume_script
from mlops_infra.render.catalogue import IMAGES, fetch
from mlops_infra.render.parsed import cached
from mlops_infra.resources import ApiObjects

DATABASE = {"address": "db.example.org", "name": "ml", "user": "ml", "password": {"env": "A"}}
S3 = {"bucket": "site", "prefix": "ml/", "access_key": {"env": "A"}, "secret_key": {"env": "A"}}
BACKUP = {"copies": [{"name": "s3", "s3": S3}], "volumes": {"enabled": True, "claims": ["shop/*"]}}


def cluster(workers=3, ml=(), **more):
    hosts = {
        "masters": [{"name": "m1", "address": "10.0.1.1"}],
        "workers": [{"name": f"w{n}", "address": f"10.0.2.{n + 1}"} for n in range(workers)],
    }
    document = {"ingress": {"domain": "ml.example.org"}, "versions": {"kubernetes": "1.34.3"}, "backup": BACKUP}
    document |= {"ml": {"tracking": True, "registry": True, "queue": True, **dict(ml)}, **more}
    return Cluster.model_validate({"name": "site", "ssh": {"user": "o"}, "hosts": hosts, **document})


def resources(made, addon=ML, manifest=None):
    secrets = {name: Secret(f"secret-{name}") for name in ML.secrets(made)}
    context = PhaseContext(Secret(""), manifest, None, secrets=secrets)
    return addon.phase(made, context).steps[0].resources


def objects(*arguments, **named):
    applied = (one for one in resources(*arguments, **named) if isinstance(one, ApiObjects))
    return {(o["kind"], o["metadata"]["name"]): o for one in applied for o in one.manifests}


@pytest.mark.parametrize(
    ("made", "words", "is_warning"),
    [
        (cluster(ingress={}), "`ml.tracking` needs a domain", False),
        (cluster(storage={"class": "none"}), "needs volumes", False),
        (cluster(ml={"shares": {"other": 2}}), "other has no queue", False),
        (cluster(ml={"buckets": ["images"]}), "uses the bucket images", False),
        *(
            (cluster(ml={"buckets": ["data.sets-2", name]}), "refuses the name", False)
            for name in ("Data", "my_data", "ab", "a" * 64, "a..b", "data-", "10.0.0.1", "xn--a", "a-s3alias")
        ),
        (cluster(ml={"password": "short"}), "12 characters", False),
        (cluster(1, {"replicas": 3}), "no two of three", False),
        (cluster(2), "one copy", True),
        (cluster(2, {"replicas": 3}), "only two of three", True),
        (cluster(backup={}), "in no backup", True),
        (cluster(versions={"kubernetes": "1.31.4"}), "1.34 to 1.36", True),
    ],
)
def test_validate_names_mistakes_and_risks(made, words, is_warning):
    assert [one.warning for one in check_ml(made) if words in one.message] == [is_warning]


def test_good_files_have_no_findings():
    assert not [*check_ml(cluster()), *check_ml(cluster(1, {"database": DATABASE, "s3": S3}, backup={}))]


def test_the_stores_of_the_site_replace_ours():
    made = objects(cluster(ml={"database": DATABASE, "s3": S3}))
    workloads = {name for kind, name in made if kind in ("Deployment", "StatefulSet", "Cluster")}
    assert workloads == {"mlflow", "registry", "keeper"}
    assert "s3://site/ml/mlflow" in json.dumps(made["Deployment", "mlflow"])


def test_secrets_are_in_no_plan_and_no_pod_and_are_always_the_same():
    made = cluster(ml={"database": DATABASE})
    plan = "".join(
        change.diff for one in resources(made) if (change := one.diff(Facts(dict.fromkeys(one.probes(), ABSENT))))
    )
    others = json.dumps([one for (kind, _), one in objects(made).items() if kind != "Secret"])
    assert "StatefulSet mlops-ml/objects" in plan and "secret-ml" not in plan + others
    assert objects(made) == objects(made)
    assert bcrypt.checkpw(b"word", password_hash("word").encode())


def test_services_are_deleted_before_their_stores_and_operators():
    off = cluster(ml={"tracking": False, "registry": False, "queue": False})
    assert [one.inventory for one in resources(off)] == ["ml-services", "ml-stores", "ml"]
    assert [one.inventory for one in resources(off, QUEUE)] == ["queues", "queue"]


def test_the_stores_do_not_shrink_and_their_volumes_do_not_change():
    claim = {"spec": {"storageClassName": "local-path", "resources": {"requests": {"storage": "100Gi"}}}}
    api = Facts(
        {CLUSTER: {"spec": {"instances": 3}}, SERVERS: {"spec": {"replicas": 3, "volumeClaimTemplates": [claim]}}}
    )
    assert not list(ML.refusals(cluster(2, {"replicas": 3}), api))
    assert {one.remedy for one in ML.refusals(cluster(2), api)} == {"set `ml.replicas: 3` in cluster.yaml"}
    assert "ml.volume: 100Gi" in next(iter(ML.refusals(cluster(ml={"volume": "1Ti"}), api))).remedy


def test_backups_take_the_dump_and_only_replicas_may_be_lost():
    assert "for pattern in mlops-ml/dump; do" in volume_script(cluster(), "w0")
    assert "mlops-ml" not in volume_script(cluster(ml={"tracking": False, "registry": False}), "w0")
    assert ML.data(cluster()).is_copy("mlops-ml/postgres-4") and not ML.data(cluster()).is_copy("shop/postgres-4")
    assert not ML.data(cluster(2)).is_copy("mlops-ml/postgres-1")


@pytest.mark.tools
@pytest.mark.parametrize("addon", [ML, QUEUE], ids=lambda one: one.name)
def test_the_pinned_manifests_give_the_declared_images_and_keep_the_data(addon, tmp_path):
    go, made = Toolchain(Path(shutil.which("go")), ""), cluster()

    def manifest(name):
        (item,) = (one for one in addon.manifests if one.name == name)
        source = go.module(recipe_of(addon).module, f"v{item.version}", tmp_path)
        return fetch(replace(item, url=(source / item.url.partition(f"/v{item.version}/")[2]).as_uri()), None, tmp_path)

    found = objects(made, addon, manifest)
    used = {image for one in found.values() for image in images_in(one)}
    assert used == set(addon.images_of(made)) <= {image.reference for image in IMAGES}
    with_data = [
        one
        for (kind, _), one in found.items()
        if kind in ("CustomResourceDefinition", "Cluster", "PersistentVolumeClaim")
    ]
    assert with_data and all(one["metadata"]["annotations"]["mlops-infra/adopted"] == "keep" for one in with_data)
    assert "mpod.kb.io" not in json.dumps(list(found.values()))


@pytest.mark.parametrize(("port", "name"), [(443, "registry.ml.example.org"), (8443, "registry.ml.example.org:8443")])
def test_nodes_know_the_registry_by_the_name_that_clients_push_to(port, name):
    made = cluster(lb={"ingress": {"https_port": port}})
    made = made.with_hosts(lb=(made.hosts.masters[0].model_copy(update={"name": "lb"}),))
    stores = Stores(made, PhaseContext(Secret(""), None, None, secrets={ROOT: Secret("root")}))
    assert node_file(stores).path == f"/etc/containerd/certs.d/{name}/hosts.toml"


def test_the_cache_has_the_certificate_of_each_site_and_no_key(tmp_path):
    def of(root, **more):
        context = PhaseContext(Secret(""), None, None, secrets={ROOT: Secret(root)}, **more)
        return object_store_objects(Stores(cluster(), context))

    for root in ("one", "two", "one"):
        assert of(root, cached=partial(cached, tmp_path)) == of(root)
    assert [file.read_text().splitlines()[1] for file in tmp_path.iterdir()] == ["-----BEGIN CERTIFICATE-----"] * 2
    assert not any("KEY-" in file.read_text() for file in tmp_path.iterdir())
