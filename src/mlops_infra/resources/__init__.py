"""Resources: what can be declared on a host or in the API. Each compares the answers to its probes with itself."""

from mlops_infra.resources.api_namespaces import ENFORCE, Namespaces
from mlops_infra.resources.api_objects import ApiObjects
from mlops_infra.resources.api_ready import ApiReady, kubectl_prelude
from mlops_infra.resources.apt_repository import AptRepository, LocalIndex
from mlops_infra.resources.download import Archive, Binary
from mlops_infra.resources.file import Directory, File, Missing, Symlink
from mlops_infra.resources.guarded import GuardedCommand
from mlops_infra.resources.hosts_entries import HostsEntries
from mlops_infra.resources.kernel import KernelModules, Sysctls
from mlops_infra.resources.left_alone import LeftAlone
from mlops_infra.resources.packages import Packages
from mlops_infra.resources.pending import PENDING_DIR, PendingHandlers
from mlops_infra.resources.removals import Removals, claimed_paths, parts_of
from mlops_infra.resources.swap import SwapOff
from mlops_infra.resources.unit import UnitState, daemon_reload, reload_unit, restart_unit
from mlops_infra.resources.user import AuthorizedKey, User
from mlops_infra.resources.wrapper import Wrapper

__all__ = [
    "ENFORCE",
    "PENDING_DIR",
    "ApiObjects",
    "ApiReady",
    "AptRepository",
    "Archive",
    "AuthorizedKey",
    "Binary",
    "Directory",
    "File",
    "GuardedCommand",
    "HostsEntries",
    "KernelModules",
    "LeftAlone",
    "LocalIndex",
    "Missing",
    "Namespaces",
    "Packages",
    "PendingHandlers",
    "Removals",
    "SwapOff",
    "Symlink",
    "Sysctls",
    "UnitState",
    "User",
    "Wrapper",
    "claimed_paths",
    "daemon_reload",
    "kubectl_prelude",
    "parts_of",
    "reload_unit",
    "restart_unit",
]
