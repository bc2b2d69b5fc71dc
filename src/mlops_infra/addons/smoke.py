"""What add-ons need to declare their tests for `smoke --full`."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from mlops_infra.app.smoke.result import Result, SmokeCheck, failed
from mlops_infra.model.releases.addons import PYTHON
from mlops_infra.phases.addon.objects import Manifest, pod_security
from mlops_infra.render import render

if TYPE_CHECKING:
    from mlops_infra.app.smoke.addons import Smoke

__all__ = ["Smoke", "SmokeTest", "pod_test", "python_pod"]

SmokeTest = Callable[["Smoke"], SmokeCheck | tuple[SmokeCheck, ...]]


def python_pod(name: str, program: str, container: Mapping[str, Any] | None = None, **spec: Any) -> Manifest:
    """A pod that runs a Python program and ends. `container` and `spec` are added to its own."""
    own = {
        "name": "smoke",
        "image": PYTHON,
        "command": ["python3", "-c", program],
        "resources": {"requests": {"cpu": "5m", "memory": "16Mi"}, "limits": {"memory": "64Mi"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "terminationGracePeriodSeconds": 0,
            "securityContext": pod_security(65532, owns_volumes=True),
            "containers": [{**own, **(container or {})}],
            **spec,
        },
    }


def pod_test(title: str, pod: Manifest, source: str, remedy: str, smoke: Smoke) -> SmokeCheck:
    """The pod must exit with 0. Its name is the id of the check."""
    name = pod["metadata"]["name"]
    said = smoke.run(render("smoke/pod.sh.j2", name=name, pod=json.dumps(pod)))
    if "passed" in said:
        return SmokeCheck(name, title, Result.OK, source, said["passed"][0])
    details = "\n".join(said.get("event", ()))
    if "Insufficient" in details:
        return SmokeCheck(name, title, Result.SKIPPED, source, f"nothing is free for it: {details}")
    return failed(name, title, details, "", remedy, source=source)
