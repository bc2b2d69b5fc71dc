"""Programs in runs find `workbench.ca_file`. wget is the real one of this machine."""

import subprocess

from company_ca import FAULTS, make_ca, serve_tls
from ml_cluster import cluster
from mlops_infra.addons.ml.addon import ADDON as ML
from mlops_infra.addons.workbench.addon import ADDON as WORKBENCH
from mlops_infra.core import Secret
from mlops_infra.phases.context import PhaseContext
from mlops_infra.pod.contract.names import SETTINGS_FILE, SETTINGS_MAP, SITE_FOLDER
from mlops_infra.pod.contract.settings import Settings


def test_wget_trusts_the_ca_of_the_site(tmp_path):
    ca = make_ca(*FAULTS[:2])
    (tmp_path / "site-ca.crt").write_text(ca.pem)
    site = cluster(workbench={"enabled": True, "ca_file": "site-ca.crt"}, teams=[{"name": "vision"}])
    context = PhaseContext(Secret("s"), None, None, secrets={name: Secret(name) for name in ML.secrets(site)})
    declared, *_ = WORKBENCH.resources(site, WORKBENCH.with_inputs(site, context, tmp_path))
    files = next(made["data"] for made in declared.manifests if made["metadata"]["name"] == SETTINGS_MAP)
    for name, text in files.items():
        (tmp_path / name).write_text(text.replace(SITE_FOLDER, str(tmp_path)))
    variables = Settings.from_json((tmp_path / SETTINGS_FILE).read_text()).variables
    with serve_tls(ca, tmp_path) as url:
        command = ["wget", "--quiet", "--tries=1", "--output-document=-", url]
        assert subprocess.check_output(command, env=variables) == b"hello"
        assert subprocess.run(command, env={}, check=False).returncode == 5, "wget's code for a refused certificate"
