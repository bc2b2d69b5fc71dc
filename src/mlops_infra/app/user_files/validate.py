"""`validate`: cluster.yaml and all that it names."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from mlops_infra.app.site.context import SiteContext, open_site, with_noted_store
from mlops_infra.app.user_files.secrets_and_keys import check_secrets_and_keys
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.ml import check_store
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.capabilities import HasInputs
from mlops_infra.phases.addon.registry import having

__all__ = ["validate_site"]


def validate_site(config: Path, *, lab: bool = False, secrets: bool = True) -> SiteContext:
    """Connects to nothing. Without `secrets` they are not opened. Raises ConfigProblems with all errors."""
    base = config.absolute().parent

    def check_files(cluster: Cluster) -> Iterator[ConfigFinding]:
        found = list(check_secrets_and_keys(cluster, base, private=secrets))
        for files in (addon.user_files(cluster, base) for addon in having(HasInputs, cluster)):
            known = {one.keys for one in found}
            found += (one for one in files.findings if one.keys not in known and (secrets or one.keys[-1] != "config"))
            found += files.refused.values()
        if cluster.addons:
            from mlops_infra.app.user_addons.prepare import check_files as check_addons  # slow to import

            found += check_addons(cluster, base)
        found += check_store(with_noted_store(cluster, Site(config.absolute(), lab)))
        # The lab has its own login.
        yield from (one for one in found if not (lab and one.keys[0] in ("ssh", "hosts")))

    return open_site(config, lab, strict_with=check_files)
