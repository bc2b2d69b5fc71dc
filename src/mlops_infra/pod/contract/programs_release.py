"""The release whose programs a pod runs. A schedule or an endpoint keeps them until it is changed or renewed."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

PROGRAMS = "mlops/programs"
"""The label of a pod with that release. A pod without it counts as older than all others."""
RELEASE = "0.7.0"
"""The release of these programs. Between two releases it is the coming one."""
RENEWING = "mlops/renewing"
"""The annotation of a Deployment with the version whose renewal has begun, but was not seen to end."""


def has_older_programs(pod: Mapping[str, Any], than: str = RELEASE) -> bool:
    """Whether a pod or a pod template is of an earlier release. A label in an unknown form is that of a later one."""
    release = pod["metadata"].get("labels", {}).get(PROGRAMS, "0")
    return bool(re.fullmatch(r"[0-9]+(\.[0-9]+)*", release)) and _numbers(release) < _numbers(than)


def has_later_programs(pod: Mapping[str, Any]) -> bool:
    return not has_older_programs(pod) and pod["metadata"]["labels"][PROGRAMS] != RELEASE


def is_schedule_outdated(cron_job: Mapping[str, Any]) -> bool:
    return has_older_programs(cron_job["spec"]["jobTemplate"]["spec"]["template"])


def is_endpoint_outdated(deployment: Mapping[str, Any]) -> bool:
    """Whether it has older programs, or may still have them in some replicas. A canary has not."""
    if not deployment["metadata"]["name"].startswith("serve-"):
        return False
    template = deployment["spec"]["template"]
    renewing = deployment["metadata"].get("annotations", {}).get(RENEWING)
    labels = template["metadata"].get("labels", {})
    if renewing and renewing == labels.get("mlops/version") and labels.get(PROGRAMS) == RELEASE:
        return True
    return has_older_programs(template)


def _numbers(release: str) -> list[int]:
    return [int(part) for part in release.split(".")]
