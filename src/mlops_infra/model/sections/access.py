"""Access to the platform for users who are not administrators."""

from __future__ import annotations

from typing import Literal

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import NamespaceName

__all__ = ["Access"]


class Access(Section):
    """What each role may do. Who has a role is managed with `mlops-infra access`, not in this file."""

    operator_namespaces: tuple[NamespaceName, ...] = ("apps",)
    """Namespaces in which operators deploy. Missing ones are created; none is ever deleted. Namespaces of the platform
    are refused: a user who can start pods there can take the permissions of its components."""
    pod_security: Literal["privileged", "baseline", "restricted"] = "baseline"
    """The Pod Security level of these namespaces. It is enforced in namespaces that `up` created; in others, such as
    `default`, it only warns, because running pods may need more. With `privileged` an operator can start a pod that is
    root on its node, and so has the rights of an administrator."""
    confine_pods: bool | None = None
    """Whether the API refuses pods in these namespaces and those of the teams if they could run on a master that is not
    for applications, or have a priority class of the system. Default: yes, unless hosts are `adopted`."""
    confine_grants: bool = True
    """Whether viewers and operators without a team read only `operator_namespaces`. With `false` they read what an
    auditor does: all namespaces, the teams' pods and logs among them, and the log store."""
