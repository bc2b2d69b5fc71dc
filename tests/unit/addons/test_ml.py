"""The ML services and the queue: their checks of cluster.yaml, their objects, and what they refuse."""

import json
import shutil
from dataclasses import replace
from functools import partial
from pathlib import Path

import bcrypt
import pytest

from ml_cluster import DATABASE, S3, cluster
from mlops_infra.addons.ml import guards
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.ml.database import CLUSTER, database_objects
from mlops_infra.addons.ml.object_store import STORE_PROBES, as_observed, object_store_objects, servers_of
from mlops_infra.addons.ml.registry import node_file, password_hash
from mlops_infra.addons.ml.shared import ROOT, STATE, Stores
from mlops_infra.addons.queue.addon import ADDON as QUEUE
from mlops_infra.app.site.secrets import keep
from mlops_infra.app.user_files.validate import validate_site
from mlops_infra.builds.golang import Toolchain
from mlops_infra.builds.source import MODULES
from mlops_infra.core import ABSENT, Facts, Secret
from mlops_infra.model.checks.destination import OR_NOWHERE
from mlops_infra.model.checks.ml import check_ml
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.manifests import images_in
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.volumes import volume_script
from mlops_infra.render.catalogue import fetch, version_key
from mlops_infra.render.parsed import cached
from mlops_infra.resources import ApiObjects
from pinned import ARTIFACTS, all_images

WAY_IN = {"on_master": True}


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


@pytest.mark.parametrize(
    ("more", "hint"),
    [
        ({"backup": {"volumes": {"enabled": True}}}, f"add a destination to `backup.copies`, {OR_NOWHERE}"),
        ({"backup": {"copies": [{"name": "s3", "s3": S3}]}}, "set `backup.volumes.enabled`"),
        ({"backup": {}}, f"set `backup.volumes.enabled`, and add a destination to `backup.copies`, {OR_NOWHERE}"),
        ({"storage": {"class": "longhorn"}}, "`backup volumes` saves only volumes of the storage class local-path"),
    ],
)
def test_the_hint_about_backups_names_what_is_missing(more, hint):
    assert [one.hint for one in check_ml(cluster(lb=WAY_IN, **more))] == [hint]


def test_good_files_have_no_findings():
    assert not [
        *check_ml(cluster(lb=WAY_IN)),
        *check_ml(cluster(1, {"database": DATABASE, "s3": S3}, backup={}, lb=WAY_IN)),
    ]


def test_the_stores_of_the_site_replace_ours():
    made = objects(cluster(ml={"database": DATABASE, "s3": S3}))
    workloads = {name for kind, name in made if kind in ("Deployment", "StatefulSet", "Cluster")}
    assert workloads == {"mlflow", "registry", "keeper", "database-client"}
    assert "s3://site/ml/mlflow" in json.dumps(made["Deployment", "mlflow"])


def test_secrets_are_in_no_plan_and_no_pod_and_are_always_the_same():
    made = cluster(ml={"database": DATABASE})
    plan = "".join(
        change.diff for one in resources(made) if (change := one.diff(Facts(dict.fromkeys(one.probes(), ABSENT))))
    )
    others = json.dumps([one for (kind, _), one in objects(made).items() if kind != "Secret"])
    assert "StatefulSet mlops-ml/garage" in plan and "secret-ml" not in plan + others
    assert objects(made) == objects(made)
    assert bcrypt.checkpw(b"word", password_hash("word").encode())


def test_services_are_deleted_before_their_stores_and_operators():
    off = cluster(ml={"tracking": False, "registry": False, "queue": False})
    assert [one.inventory for one in resources(off)] == ["ml-services", "ml-stores", "ml"]
    assert [one.inventory for one in resources(off, QUEUE)] == ["queues", "queue"]


def test_the_stores_do_not_shrink_and_keep_their_storage_class():
    def refusals(made):
        return {one.remedy for one in guards.refusals(made.with_ml_store("garage"), api) if one.severity == "refuse"}

    servers = {"spec": {"replicas": 3, "volumeClaimTemplates": [{"spec": {"storageClassName": "local-path"}}]}}
    api = Facts({CLUSTER: {"spec": {"instances": 3}}, servers_of("garage"): servers})
    assert not refusals(cluster(2, {"replicas": 3}))
    assert refusals(cluster(2)) == {"set `ml.replicas: 3` in cluster.yaml"}
    assert refusals(cluster(storage={"class": "longhorn"})) == {"set `storage.class: local-path`"}


def observed(made, noted, *claims):
    size = {"spec": {"resources": {"requests": {"storage": "100Gi"}}}}
    found = {probe: size if probe.name in claims else ABSENT for probe in STORE_PROBES}
    return as_observed(made, Facts(found | {STATE: {"data": noted} if noted else ABSENT}))


@pytest.mark.parametrize(
    ("noted", "claims", "running", "warning"),
    [
        ({}, (), ["garage"], ""),
        ({"copies": "001"}, ("data-objects-0",), ["objects"], "SeaweedFS"),
        ({}, ("data-objects-0",), ["objects"], "SeaweedFS"),
        ({"copies": "001"}, (), ["objects"], "SeaweedFS"),
        ({"store": "objects", "target": "garage"}, ("data-garage-0",), ["objects", "garage"], "SeaweedFS"),
        ({"store": "garage", "target": "garage", "copies": "001"}, ("data-objects-0",), ["garage"], ""),
        ({"store": "garage-single"}, ("data-garage-single-0",), ["garage-single"], "one copy"),
    ],
)
def test_up_keeps_the_object_store_that_has_the_data(noted, claims, running, warning):
    made = observed(cluster(ml={"database": DATABASE}), noted, *claims)
    found = objects(made)
    assert [name for kind, name in found if kind == "StatefulSet"] == running
    assert list(found["Service", "s3"]["spec"]["selector"].values()) == running[:1]
    said = [(one.severity, warning in one.brief, one.remedy) for one in guards.refusals(made, Facts())]
    assert said == [("warn", True, "mlops-infra ml migrate")] * bool(warning)
    assert as_observed(made, Facts()) == made, "an API that does not answer changes nothing"


@pytest.mark.parametrize(("present", "of_store"), [(("garage", "dump"), "100Gi"), (("dump",), "1Ti")])
def test_a_larger_limit_leaves_the_claims_that_exist_as_they_are(present, of_store):
    found = objects(observed(cluster(ml={"database": DATABASE, "volume": "1Ti"}), {}, *present))
    assert json.loads(found["ConfigMap", "keeper"]["data"]["settings.json"])["limit"] == 2**40
    claims = (found["PersistentVolumeClaim", "dump"], *found["StatefulSet", "garage"]["spec"]["volumeClaimTemplates"])
    assert [one["spec"]["resources"]["requests"]["storage"] for one in claims] == ["100Gi", of_store]


def test_a_registry_on_garage_needs_no_database():
    made = cluster(ml={"tracking": False})
    assert "postgres" not in ML.parts(made) and "postgres" in ML.parts(made.with_ml_store("objects"))
    assert ("Secret", "database") not in objects(made) and "database" not in json.dumps(
        objects(made)["Deployment", "dump"]
    )


def test_validate_names_the_store_that_this_workstation_saw(tmp_path):
    def warnings():
        return [one.message for one in validate_site(site.config).warnings if "object store" in one.message]

    site = Site(tmp_path / "cluster.yaml")
    document = cluster(backup={}).model_dump(mode="json", exclude_unset=True, by_alias=True)
    site.config.write_text(json.dumps(document))
    assert warnings() == []
    site.runs.mkdir(parents=True)
    keep(site, site.secrets / "ml-stores", "as an earlier release has left it")
    assert len(warnings()) == 1 and "aws s3 sync --delete" in warnings()[0]
    keep(site, site.object_store, "garage\n")
    assert warnings() == []


def test_backups_take_the_dump_and_only_replicas_may_be_lost():
    assert "for pattern in mlops-ml/dump; do" in volume_script(cluster(), "w0")
    assert "mlops-ml" not in volume_script(cluster(ml={"tracking": False, "registry": False}), "w0")
    assert ML.data(cluster()).is_copy("mlops-ml/postgres-4") and not ML.data(cluster()).is_copy("shop/postgres-4")
    assert not ML.data(cluster(2)).is_copy("mlops-ml/postgres-1")
    assert not ML.data(cluster(ml={"tracking": False})).is_copy("mlops-ml/postgres-1"), "nothing would rebuild it"
    assert not ML.data(cluster(ml={"s3": S3})).is_copy("mlops-ml/data-garage-1")
    assert ML.data(cluster(ml={"database": DATABASE, "s3": S3})).saved == ()


@pytest.mark.tools
@pytest.mark.parametrize("addon", [ML, QUEUE], ids=lambda one: one.name)
def test_the_pinned_manifests_give_the_declared_images_and_keep_the_data(addon, tmp_path):
    go, made = Toolchain(Path(shutil.which("go")), ""), cluster()

    def manifest(name):
        version = getattr(made.versions, version_key(name))
        (item,) = (one for one in ARTIFACTS if (one.name, one.version) == (name, version))
        source = go.module(MODULES[version_key(name)], f"v{item.version}", tmp_path)
        return fetch(replace(item, url=(source / item.url.partition(f"/v{item.version}/")[2]).as_uri()), None, tmp_path)

    found = objects(made, addon, manifest)
    used = {image for one in found.values() for image in images_in(one)}
    assert used == set(addon.images(made)) <= set(all_images())
    with_data = [
        one
        for (kind, _), one in found.items()
        if kind in ("CustomResourceDefinition", "Cluster", "PersistentVolumeClaim")
    ]
    assert with_data and all(one["metadata"]["annotations"]["mlops-infra/adopted"] == "keep" for one in with_data)
    assert "mpod.kb.io" not in json.dumps(list(found.values()))


def test_the_image_of_postgresql_is_among_those_that_nodes_pull_ahead():
    made = cluster()
    stores = Stores(made, PhaseContext(Secret(""), None, None, secrets={ROOT: Secret("root")}))
    assert [image for one in database_objects(stores) for image in images_in(one)] == [
        addon_images("ml", stores.cluster.versions)["postgres"]
    ]


@pytest.mark.parametrize(("port", "name"), [(443, "registry.ml.example.org"), (8443, "registry.ml.example.org:8443")])
def test_nodes_know_the_registry_by_the_name_that_clients_push_to(port, name):
    made = cluster(lb={"ingress": {"https_port": port}})
    made = made.with_hosts(lb=(made.hosts.masters[0].model_copy(update={"name": "lb"}),))
    stores = Stores(made, PhaseContext(Secret(""), None, None, secrets={ROOT: Secret("root")}))
    assert node_file(stores).path == f"/etc/containerd/certs.d/{name}/hosts.toml"


def test_the_cache_has_the_certificate_of_each_site_and_no_key(tmp_path):
    def of(root, **more):
        context = PhaseContext(Secret(""), None, None, secrets={ROOT: Secret(root)}, **more)
        return list(object_store_objects(Stores(cluster().with_ml_store("objects"), context)))

    for root in ("one", "two", "one"):
        assert of(root, cached=partial(cached, tmp_path)) == of(root)
    assert [file.read_text().splitlines()[1] for file in tmp_path.iterdir()] == ["-----BEGIN CERTIFICATE-----"] * 2
    assert not any("KEY-" in file.read_text() for file in tmp_path.iterdir())
