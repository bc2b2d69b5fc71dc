"""The ways round the separation of teams that its two tables do not show."""

import json

from ml_site import DOMAIN, series
from platform_lab import wait_for

from mlops_infra.addons.policies.programs.rules import NGINX


def assert_no_ingress_leads_to_vision(operator_of_speech):
    def is_refused(*words):
        done = operator_of_speech.run("kubectl", "-n", "speech", "create", "--dry-run=server", *words)
        assert bool(done.returncode) == ("other teams" in done.stderr), done.stderr
        return done.returncode != 0

    ingress = ("ingress", "detour", "--class=nginx", f"--rule=detour-speech.{DOMAIN}/=web:80")
    for annotation in ("auth-url=http://web.{}.svc.cluster.local/", "mirror-target=http://web.{}.svc.cluster.local/"):
        assert is_refused(*ingress, f"--annotation={NGINX}{annotation.format('vision')}")
        assert not is_refused(*ingress, f"--annotation={NGINX}{annotation.format('speech')}")
    assert is_refused("service", "externalname", "detour", "--external-name=web.vision.svc.cluster.local")
    assert not is_refused("service", "clusterip", "detour", "--tcp=80")


def assert_nodes_name_no_images(lab, operator_of_speech):
    nodes = json.loads(operator_of_speech.kubectl("get", "nodes", "-o", "json"))["items"]
    assert nodes
    for node in nodes:
        assert "sha256:" in lab.on(node["metadata"]["name"], "crictl images -q")
        assert "sha256:" not in json.dumps(node)


def assert_monitoring_reads_the_hosts(lab):
    """The control for the ports of metrics, which the table of ports closes to users' pods."""
    jobs = {"etcd", "kube-proxy", "node-exporter"}
    query = f'min by (job) (up{{job=~"{"|".join(sorted(jobs))}"}}) == 1'
    wait_for(lambda: {one["metric"]["job"] for one in series(lab, query)} == jobs, 120, 5)
