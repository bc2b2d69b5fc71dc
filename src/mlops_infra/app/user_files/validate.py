"""`validate`: cluster.yaml and all that it names."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.app.site.object_store import with_noted_store
from mlops_infra.app.user_files.secrets_and_keys import check_secrets_and_keys
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.ml import outdated_store
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.references import references_in
from mlops_infra.model.site import Site

__all__ = ["validate_site"]


def validate_site(config: Path, *, lab: bool = False, secrets: bool = True) -> SiteContext:
    """Connects to nothing. Without `secrets` they are not opened. Raises ConfigProblems with all errors."""
    base = config.absolute().parent

    def check_files(cluster: Cluster) -> Iterator[ConfigFinding]:
        found = list(check_secrets_and_keys(cluster, base, private=secrets))
        if any(references_in(cluster.monitoring)):
            from mlops_infra.addons.monitoring.user_files import monitoring_files  # slow to import

            files = monitoring_files(cluster, base)
            known = {one.keys for one in found}
            found += (one for one in files.findings if one.keys not in known and (secrets or one.keys[-1] != "config"))
            found += files.refused.values()
        if cluster.addons:
            from mlops_infra.app.user_addons.prepare import check_files as check_addons  # slow to import

            found += check_addons(cluster, base)
        if fault := outdated_store(with_noted_store(cluster, Site(config.absolute(), lab))):
            found.append(ConfigFinding(("ml",), fault, "run `mlops-infra ml migrate`", warning=True))
        # The lab has its own login.
        yield from (one for one in found if not (lab and one.keys[0] in ("ssh", "hosts")))

    return open_site(config, lab, strict_with=check_files)
