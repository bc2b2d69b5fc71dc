"""`host.proxy_for` in the pods and in `validate`. tests/shell/test_through_proxy.py runs the real programs."""

import pytest

from mlops_infra.addons.monitoring.objects import monitoring_objects
from mlops_infra.addons.workbench.addon import _variables
from mlops_infra.model.checks.addons import check_addons

PROXY = {"http_proxy": "http://proxy.example.com:3128"}
WORKBENCH = {
    "enabled": True,
    "package_index": "https://hosted.example.org/simple",
    "conda_mirror": "https://conda.example.com",
    "hf_endpoint": "http://10.0.0.77:8080",
}
EMAIL = {"name": "mail", "email": {"to": ["a@example.com"], "sender": "b@example.com", "smarthost": "mail:25"}}
SLACK = {"name": "chat", "slack": {"url": {"env": "SLACK"}}}
BUCKET = {"name": "cloud", "s3": {"bucket": "backups", "access_key": "a", "secret_key": "b"}}


@pytest.mark.parametrize(("proxy_for", "is_direct"), [("all", False), ("downloads", True)])
def test_runs_reach_a_hosted_index_through_the_proxy(make, proxy_for, is_direct):
    cluster = make(host=PROXY | {"proxy_for": proxy_for, "no_proxy": [".example.com"]}, workbench=WORKBENCH)
    direct = _variables(cluster)["NO_PROXY"].split(",")
    assert ("hosted.example.org" in direct) == is_direct
    assert {"conda.example.com", "10.0.0.77"} <= set(direct)


@pytest.mark.parametrize("host", [PROXY, {"proxy_for": "all"}])
def test_alertmanager_changes_only_with_both_a_proxy_and_the_setting(make, context, host):
    def alertmanager(cluster):
        return [one for one in monitoring_objects(cluster, context) if one["metadata"]["name"] == "alertmanager"]

    assert alertmanager(make(host=host)) == alertmanager(make())


@pytest.mark.parametrize(
    ("sections", "named"),
    [
        ({"monitoring": {"receivers": [SLACK]}}, "alerts"),
        ({"backup": {"copies": [BUCKET], "schedule": {"enabled": True}}}, "backups to S3"),
        ({"workbench": WORKBENCH}, "the workbench's mirrors"),
        ({"monitoring": {"receivers": [EMAIL]}}, ""),
    ],
)
def test_validate_names_what_does_not_use_the_proxy_until_the_file_decides(make, sections, named):
    def warnings(host):
        return [one.message for one in check_addons(make(host=host, **sections)) if one.keys[0] == "host"]

    assert warnings(PROXY) == ([f"the proxy is not used for {named}"] if named else [])
    assert warnings(PROXY | {"proxy_for": "downloads"}) == []
    assert warnings({}) == []
