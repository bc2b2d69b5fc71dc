"""Pauses the schedules of `mlops` after a restore to bare hosts, which may be a copy beside the real platform."""

from __future__ import annotations

from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.errors import InfraError
from mlops_infra.pod.contract.jobs import SCHEDULE

__all__ = ["pause_schedules"]

_NAMES = '{range .items[?(@.spec.suspend==false)]}{.metadata.namespace} {.metadata.name}{"\\n"}{end}'
_PAUSE = f"""\
running=$(kubectl get cronjobs --all-namespaces -l {SCHEDULE} -o 'jsonpath={_NAMES}') || exit
printf '%s\\n' "$running" | while read -r namespace name; do
  [ -n "$name" ] || continue
  kubectl -n "$namespace" patch cronjob "$name" -p '{{"spec":{{"suspend":true}}}}' >/dev/null </dev/null || exit
  echo "$namespace/${{name#scheduled-}}"
done"""


def pause_schedules(platform: Platform) -> tuple[str, ...] | None:
    """Returns those that were not paused before, as `NAMESPACE/NAME`; None if that has failed."""
    if not platform.cluster.workbench.enabled:
        return ()
    try:
        return tuple(at_api(platform.context, platform.transport, _PAUSE, InfraError("not paused")).split())
    except InfraError:
        return None
