"""`--data NAME:/PATH`: what the client refuses, what pods mount, and what they check."""

import json
from copy import deepcopy
from pathlib import Path

import pytest

from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.base.folders import refuse_unusable_folders
from mlops_infra.client.main import run as mlops
from mlops_infra.client.runs.runs import run_of, with_reasons
from mlops_infra.client.serving.renewed_template import renewed_template
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.folders import FOLDERS_MAP, LABEL_PREFIX
from mlops_infra.pod.contract.recipe import Recipe, Sweep
from mlops_infra.pod.jobs.folder_mounts import claimed_folders, mounted_folders
from mlops_infra.pod.jobs.objects import data_mounts, manifest
from mlops_infra.pod.node_cache import folder_check

HOSTS = {"sets": ["worker"], "texts": ["store"], "broken": ["worker", "store"]}


@pytest.fixture(autouse=True)
def _folders(platform, write, monkeypatch):
    """The second node, `store`, has no GPUs."""
    kubernetes = platform.kubernetes
    kubernetes("POST", "configmaps", manifest("ConfigMap", FOLDERS_MAP, data={"json": json.dumps(HOSTS)}))
    worker = kubernetes["nodes/worker"]
    worker["metadata"]["labels"] = {f"{LABEL_PREFIX}sets": "ok", f"{LABEL_PREFIX}broken": "unmounted"}
    store = deepcopy(worker)
    store["metadata"] |= {"name": "store", "labels": {f"{LABEL_PREFIX}texts": "ok"}}
    del store["status"]["allocatable"]["nvidia.com/gpu"]
    kubernetes["nodes/store"] = store
    files = {"train/a": "", "linked/a": Path("../train/a"), "far": Path("/srv/sets/train"), "disks/x y/a": ""}
    root = write({f"sets/{name}": content for name, content in files.items()}, "folders")
    (root / "sets/nothing").mkdir()
    (root / "mounts").write_text(f"disk {root}/sets/disks/x\\040y ext4 ro 0 0\n")
    monkeypatch.setattr(folder_check, "CHECKED_AT", root)
    monkeypatch.setattr(folder_check, "_MOUNTS", root / "mounts")


def start(client, *data, **options):
    return client.run(["true"], Options(image="debian", data=data, **options))


def test_a_run_mounts_its_parts_read_only_and_fetches_nothing(platform, client):
    run = start(client, "sets/train/:/train", "sets:/srv/sets")
    spec = platform.kubernetes[f"jobs/{run.job}"]["spec"]["template"]["spec"]
    assert mounted_folders(spec["containers"][1]) == {"/train": "sets/train", "/srv/sets": "sets"}
    claims = [volume.get("persistentVolumeClaim") for volume in spec["volumes"]]
    assert claims.count({"claimName": "mlops-folder-sets", "readOnly": True}) == 1
    assert platform.run_pod(run) == 0


def test_a_bucket_beside_a_folder_keeps_its_number():
    (mount,) = data_mounts(Recipe(command=[], data={"/a": "sets", "/b": "s3://b"}))
    assert mount["subPathExpr"].endswith("/1")


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (["other:/a"], "apps has no folder other"),
        (["sets/../texts:/a"], "does not name a part"),
        (["broken:/a"], "lacks a mount on worker, has not been checked on store"),
        (["sets:/a", "texts:/b"], "sets is on worker; the folder texts is on store"),
        (["texts:/a"], "on the nodes with its data: it needs 1 GPU"),
    ],
)
def test_what_cannot_start_is_refused(client, data, said):
    with pytest.raises(InfraError, match=said):
        start(client, *data, gpus=1)
    with pytest.raises(InfraError, match=said):
        options = Options(image="debian", data=data, gpus=1)
        client.prepare_version(["server"], EndpointOptions(name="shop", port=8000), options, resume="").plan()


def test_each_run_of_a_sweep_is_checked(platform):
    sweep = Sweep(values=[{"set": "sets"}, {"set": "other"}], at_most=1)
    recipe = Recipe(command=[], data={"/a": "{set}"}, sweep=sweep, tags={"mlops.command": ""})
    with pytest.raises(InfraError, match="no folder other"):
        refuse_unusable_folders(platform.session(), recipe)


def test_a_waiting_run_names_a_later_fault(platform, client):
    job = platform.kubernetes[f"jobs/{start(client, 'sets:/a').job}"]
    platform.kubernetes["nodes/worker"]["metadata"]["labels"][f"{LABEL_PREFIX}sets"] = "empty"
    assert "the folder sets has no files on worker" in with_reasons(platform.session(), [job])[0].reason
    del platform.kubernetes[f"configmaps/{FOLDERS_MAP}"]
    assert "was removed" in with_reasons(platform.session(), [job])[0].reason


def test_a_missing_part_fails_the_run_and_ends_the_pod_that_cannot_start(platform, client):
    run = start(client, "sets/trian:/a")

    def stay_pending(agent, _):
        platform.kubernetes[f"pods/{agent.job.pod_name}"]["status"]["phase"] = "Pending"

    assert platform.run_pod(run, stay_pending) == 1
    ended = run_of(platform.kubernetes[f"jobs/{run.job}"])
    assert ended.reason == "The folder sets has no trian." and "train" in ended.remedy
    assert not platform.session().items("pods")


@pytest.mark.parametrize(
    ("part", "said"),
    [
        ("nothing", "is empty"),
        ("linked", "a is a link to ../train/a"),
        ("far", "is a link"),
        ("disks", "x y is a mount"),
    ],
)
def test_a_part_never_looks_empty(part, said):
    with pytest.raises(RunError, match=said):
        folder_check.check_folders({"/data": f"sets/{part}"}, pytest.fail)


def test_only_a_link_that_breaks_is_named():
    folder_check.check_folders({"/srv/sets": "sets", "/a": "sets/train/a", "/b": "sets/disks/x y"}, pytest.fail)
    said = []
    folder_check.check_folders({"/data": "sets"}, said.append)
    assert "far is a link to /srv/sets/train" in said[0]


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ({"train": Path("/data/raw/train")}, "/data/train is a link to /data/raw/train"),
        ({"train/a.jpg": Path("/mnt/nas/a.jpg")}, "/data/train/a.jpg is a link to /mnt/nas/a.jpg"),
        ({"a": Path("b"), "b": Path("a")}, "/data/a is a link to b"),
        ({"a": Path("../texts/a")}, "/data/a is a link to ../texts/a"),
        ({"train/again": Path("/data")}, "has folders, but no file"),
    ],
)
def test_links_are_followed_as_the_program_would(write, files, said):
    write({"texts/a": ""} | {f"texts-2/{name}": link for name, link in files.items()}, "folders")
    with pytest.raises(RunError, match=said):
        folder_check.check_folders({"/data": "texts-2"}, pytest.fail)


def test_a_file_at_the_top_hides_no_broken_link_below(write):
    write({"texts/README": "", "texts/train/a.jpg": Path("/mnt/nas/a.jpg")}, "folders")
    said = []
    folder_check.check_folders({"/data": "texts"}, said.append)
    assert "/data/train/a.jpg is a link to /mnt/nas/a.jpg" in said[0]


@pytest.mark.parametrize("target", ["/other/far/a", "../../srv/sets/linked/a", "/bucket/a", "/shared/a"])
def test_a_link_may_lead_to_another_mount(write, target):
    write({"texts/train/a": Path(target)}, "folders")
    folder_check.check_folders(
        {"/data": "texts", "/other": "sets", "/srv/sets": "sets", "/bucket": "s3://b"}, pytest.fail
    )


def test_empty_folders_are_no_data_but_a_search_that_was_cut_short_only_warns(monkeypatch):
    for name in "abc":
        (folder_check.CHECKED_AT / "sets/nothing" / name / "inner").mkdir(parents=True)
    with pytest.raises(RunError, match="sets/nothing has folders, but no file"):
        folder_check.check_folders({"/data": "sets/nothing"}, pytest.fail)
    monkeypatch.setattr(folder_check, "_MOST_ENTRIES", 4)
    said = []
    folder_check.check_folders({"/data": "sets/nothing"}, said.append)
    assert "no file among the 4 entries" in said[0]


def test_a_large_folder_of_broken_links_fails_on_a_sample(write, monkeypatch):
    write({f"texts/train/{name}": Path("/mnt/nas/a") for name in "abc"}, "folders")
    monkeypatch.setattr(folder_check, "_SAMPLE", 2)
    with pytest.raises(RunError, match="is a link to /mnt/nas/a"):
        folder_check.check_folders({"/data": "texts"}, pytest.fail)


def test_a_replica_keeps_its_folder_when_it_is_renewed(platform, client):
    options = Options(image="debian", data=["sets/train:/data"])
    version = client.prepare_version(["server"], EndpointOptions(name="shop", port=8000), options, resume="")
    deployment = version.plan().serving["deployments"]
    for template in (deployment["spec"]["template"], renewed_template(platform.session(), deployment, print)):
        assert claimed_folders(template) == ["sets"]
        assert mounted_folders(template["spec"]["containers"][0]) == {"/data": "sets/train"}
        assert mounted_folders(template["spec"]["initContainers"][0]) == {"/etc/mlops/folders/sets": "sets"}


def test_ps_lists_the_folders(client, capsys):
    mlops(["ps", "--all", "--json"])
    assert json.loads(capsys.readouterr().out)["folders"][0] == {"name": "sets", "nodes": ["worker"], "faults": {}}
    mlops(["ps", "--all"])
    assert "lacks a mount on worker" in capsys.readouterr().out
