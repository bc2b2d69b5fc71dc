"""`--image` with tags that are pushed again, and the registry's garbage collection."""

import hashlib
import json
import re
import time

import pytest
from ml_site import DOMAIN
from platform_lab import wait_for
from workbench_site import ONE_REPLICA

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.independent,
    pytest.mark.timeout(900),
    pytest.mark.covers("addons/ml/programs/keeper/kept_images.py", "client/runs/images.py", "pod/jobs/images.py"),
]

IMAGE = f"registry.{DOMAIN}/train:1"
CTR = "ctr -n k8s.io images"
OCI = "application/vnd.oci.image"
SHOW = ("--cpus=0.05", "--", "sh", "-c", "echo it is $WHICH")


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


class Pusher:
    """Pushes images for several platforms, which differ from that of runs only in the variable WHICH."""

    def __init__(self, member):
        self.member = member
        member("run", "--cpus=0.05", "true")
        settings = member.lab.kubectl("-n apps get configmap mlops-workbench -o 'jsonpath={.data.settings\\.json}'")
        self.base = json.loads(settings)["image"]
        push = f"{CTR} push --local --hosts-dir /etc/containerd/certs.d {IMAGE.replace(':1', ':base')} {self.base}"
        member.lab.on("master-1", push)
        self.manifest = json.loads(self.request("manifests/base", f"-f -H 'Accept: {OCI}.manifest.v1+json'"))
        self.config = json.loads(self.request(f"blobs/{self.manifest['config']['digest']}"))

    def request(self, path, options="-f"):
        url = path if path.startswith("/") else f"/v2/train/{path}"
        login = '--cacert "$REGISTRY_CA" -u "$REGISTRY_USER:$REGISTRY_PASSWORD"'
        return self.member.shell(f'curl -sS {login} {options} "https://$REGISTRY{url}"')

    def put(self, path, kind, document):
        text = json.dumps(document)
        digest = f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"
        (file := self.member.home / "upload").write_text(text)
        self.request(path.replace("DIGEST", digest), f"-f -X PUT -H 'Content-Type: {kind}' --data-binary @{file}")
        return {"mediaType": kind, "digest": digest, "size": len(text)}

    def push(self, which):
        """Returns the digest of the index."""
        config = self.config | {
            "config": {"Env": [*self.config["config"]["Env"], f"WHICH={which}", f"AT={time.time()}"]}
        }
        place = re.search(r"(?im)^location: (\S+)", self.request("blobs/uploads/", "-f -X POST -D -"))[1]
        blob = self.put(f"{place}&digest=DIGEST", "application/octet-stream", config)
        manifest = self.manifest | {"config": blob | {"mediaType": f"{OCI}.config.v1+json"}}
        entry = self.put("manifests/DIGEST", f"{OCI}.manifest.v1+json", manifest)
        entries = [entry | {"platform": {"os": "linux", "architecture": name}} for name in ("arm64", "amd64")]
        return self.put("manifests/1", f"{OCI}.index.v1+json", {"schemaVersion": 2, "manifests": entries})["digest"]

    def is_kept(self, digest):
        return f"mlops-kept-{digest.removeprefix('sha256:')}" in self.request("tags/list")

    def collect(self):
        """Runs the documented command, and takes the node's copies away."""
        lab = self.member.lab
        command = "registry garbage-collect --quiet --delete-untagged /etc/distribution/config.yml"
        lab.kubectl(f"-n mlops-ml exec deployment/registry -- {command}")
        lab.on("master-1", f"{CTR} ls -q | grep '^registry.{DOMAIN}/train' | xargs -r {CTR} rm")


@pytest.fixture(scope="module")
def pusher(logged_in):
    pusher = Pusher(logged_in)
    yield pusher
    for tag in ("base", "1"):
        pusher.request(f"manifests/{tag}", "-X DELETE")
    pusher.collect()


def test_a_waiting_run_keeps_its_image_and_again_names_one_that_is_gone(lab, pusher):
    ada, first = pusher.member, pusher.push("first")
    holder = ada.json("run", "-d", "--gpus=2", "--cpus=0.05", "sleep", "600")["id"]
    waiting = ada.json("run", "-d", "--gpus=1", f"--image={IMAGE}", *SHOW)["id"]
    pusher.push("second")
    pusher.collect()
    assert "it is second" in ada("run", f"--image={IMAGE}", *SHOW).stdout
    ada("stop", holder)
    assert "it is first" in ada("logs", "-f", waiting).stdout
    assert "it is first" in ada("run", "--again", waiting).stdout
    wait_for(lambda: not pusher.is_kept(first), 90, 3)
    pusher.collect()
    assert f"is gone from its registry: {IMAGE}@{first}" in ada("run", "--again", waiting, rc=1).stderr


def test_a_restarted_run_keeps_its_image_on_all_ranks(lab, pusher):
    ada = pusher.member
    pusher.push("first")
    id_ = ada.json("run", "-d", "--nodes=2", "--cpus=0.05", f"--image={IMAGE}", "echo it is $WHICH; sleep 600")["id"]
    try:
        wait_for(lambda: ada("logs", id_).stdout.count("it is first") == 2, 90, 2)
        pusher.push("second")
        lab.kubectl(f"-n apps delete pods -l mlops/id={id_}")
        wait_for(lambda: ada("logs", id_).stdout.count("it is first") == 4, 120, 2)
    finally:
        ada("stop", id_)


def test_a_schedule_takes_the_newest_image_and_says_which(pusher):
    ada = pusher.member
    ada("run", "--every=0 3 1 1 *", "--name=newest", f"--image={IMAGE}", *SHOW)
    try:
        for which in ("first", "second"):
            digest = pusher.push(which)
            wait_for(lambda: not any(one["present"] for one in ada.json("ps")["schedules"]), 60, 2)
            said = ada("schedule", "newest", "--now")
            assert f"it is {which}" in said.stdout and f"{IMAGE}@{digest}" in said.stdout + said.stderr
    finally:
        ada("stop", "newest", "--yes")


def test_a_pushed_tag_is_a_new_version_and_the_old_one_outlasts_a_collection(pusher):
    ada = pusher.member
    server = "echo $WHICH >index.html; exec python3 -m http.server 8000"
    serve = ("serve", *ONE_REPLICA, "--port=8000", "--canary=1s", f"--image={IMAGE}", "--", "sh", "-c", server)
    try:
        pusher.push("first")
        ada(*serve)
        assert ada.json(*serve)["changed"] is False
        pusher.push("second")
        ada(*serve)
        wait_for(lambda: ada.call("shop") == (200, "second\n"), 30, 1)
        pusher.collect()
        ada("rollback", "shop")
        wait_for(lambda: ada.call("shop") == (200, "first\n"), 30, 1)
    finally:
        ada("stop", "shop", "--yes", rc=None)


def test_a_node_resolves_a_mirrored_tag_and_an_image_that_only_it_has(lab, pusher):
    ada, only_here = pusher.member, "docker.io/library/only-here:1"
    run = ada.json("run", f"--image={pusher.base}", "--cpus=0.05", "true")
    assert f"{pusher.base}@sha256:" in str(ada.tracked(run["run"]))
    assert "cannot be pulled" in ada("run", f"--image={only_here}", "true", rc=1).stderr
    pusher.push("imported")
    lab.on(
        "master-1",
        f"{CTR} pull --local --hosts-dir /etc/containerd/certs.d {IMAGE} && {CTR} tag {IMAGE} {only_here} "
        f"&& {CTR} rm {IMAGE}",
    )
    try:
        assert "it is imported" in ada("run", "--image=only-here:1", *SHOW).stdout
    finally:
        lab.on("master-1", f"{CTR} rm {only_here}")
    assert not lab.kubectl("get pods -A -l mlops/looks-up-image -o name").strip()
