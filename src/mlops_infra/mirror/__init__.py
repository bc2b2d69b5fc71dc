"""A mirror of all artifacts of a platform: apt repositories, container images and release files."""

from mlops_infra.mirror.build import MirrorFacts, facts_of
from mlops_infra.mirror.homes import Homes
from mlops_infra.mirror.layout import default_directory
from mlops_infra.mirror.progress import MirrorError
from mlops_infra.mirror.server import MirrorServer
from mlops_infra.mirror.versions import MirrorPlan, Versions

__all__ = [
    "Homes",
    "MirrorError",
    "MirrorFacts",
    "MirrorPlan",
    "MirrorServer",
    "Versions",
    "default_directory",
    "facts_of",
]
