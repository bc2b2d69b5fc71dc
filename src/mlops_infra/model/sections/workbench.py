"""What the platform provides for the command `mlops`."""

from __future__ import annotations

from mlops_infra.model.sections.base import FileName, Section
from mlops_infra.model.sections.units import Size
from mlops_infra.model.sections.values import MirrorUrl

__all__ = ["Workbench"]


class Workbench(Section):
    """`mlops run`, `notebook` and `serve` for operators and teams. Their pods also get `host.http_proxy`."""

    enabled: bool = False
    """It needs `ml.tracking`."""
    package_index: MirrorUrl | None = None
    """The site's index of Python packages, instead of PyPI."""
    conda_mirror: MirrorUrl | None = None
    """The site's mirror of conda's channels, instead of https://conda.anaconda.org."""
    hf_endpoint: MirrorUrl | None = None
    """The site's mirror of Hugging Face."""
    ca_file: FileName | None = None
    """The CA certificates that pods trust instead of the public ones, for an index or a proxy with the site's CA.
    Grafana trusts them too when it downloads its plugin for logs."""
    cache_size: Size = "30Gi"
    """The limit for packages, models and data that a node caches for one namespace, in /var/lib/mlops-infra/cache."""
