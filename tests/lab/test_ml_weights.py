"""The copies of weights outside the teams, where a release has to look into all namespaces before it deletes one."""

import json

import pytest

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers(
        "addons/workbench/templates/manifests/weights.yaml.j2",
        "client/serving/weights_usage.py",
        "pod/jobs/stored_weights.py",
        "pod/node_cache/weight_copies.py",
    ),
    pytest.mark.independent,
]

UPLOAD = """
    import sys, boto3
    for name in ("config.json", "model.safetensors"):
        boto3.client("s3").put_object(Bucket=sys.argv[1], Key=f"{sys.argv[2]}/{name}", Body=b"{}")
"""


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_the_copy_of_a_rejected_version_goes_with_the_next_release(lab, ada):
    found = json.loads(lab.kubectl("get configmaps -A --field-selector=metadata.name=mlops-workbench -o json"))
    settings = json.loads(found["items"][0]["data"]["settings.json"])
    bucket = settings["bucket"]
    ada.write("upload.py", UPLOAD)
    for name in ("first", "second"):
        ada.shell(f"python upload.py {bucket} {name}")
        # This image has no engine.
        words = ("--name=chat", "--cpus=0.1", "--memory=256M", f"--image={settings['image']}")
        done = ada("serve", f"s3://{bucket}/{name}", *words, rc=1)
        assert "copying" in done.stdout, done.stderr
        lab.kubectl("delete pods -A -l mlops/endpoint=chat --grace-period=0 --force")
    assert f"deleted s3://{bucket}/mlops-models/first/" in done.stdout
    listed = {copy["url"].split("/")[4]: copy["bytes"] for copy in ada.json("usage")["weights"]}
    assert "first" not in listed and listed["second"] == 4
