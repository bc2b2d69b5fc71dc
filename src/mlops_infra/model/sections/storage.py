"""Storage for persistent volumes."""

from __future__ import annotations

from pydantic import Field

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import DnsName, StoragePath

__all__ = ["LOCAL_PATH", "Storage"]

LOCAL_PATH = "local-path"


class Storage(Section):
    """With `local-path` a volume is a directory on the node where its pod first ran: the pod cannot move to another
    node, the requested size is not enforced, and the data is lost with the disk."""

    class_name: DnsName = Field(default=LOCAL_PATH, alias="class")
    """The storage class. `local-path`: installed as the default class. `none`: not installed, and removed if this
    program installed it and no volume uses it. Any other name: an existing class, also used for the volumes of
    monitoring."""
    path: StoragePath = "/var/lib/mlops-infra/volumes"
    """The directory for volumes of local-path on each node; a separate disk is best."""

    @property
    def is_ours(self) -> bool:
        return self.class_name == LOCAL_PATH

    @property
    def claimed(self) -> str:
        """The storage class for volumes of this program; empty if there is none."""
        return "" if self.class_name == "none" else self.class_name
