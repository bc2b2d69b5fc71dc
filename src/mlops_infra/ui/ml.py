"""The output of `ml status` and `ml restore`."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from mlops_infra.app.ml.jobs import QueuedJob
from mlops_infra.app.ml.restore import MlRestore
from mlops_infra.app.ml.status import MlState, Service
from mlops_infra.ui.console import Style
from mlops_infra.ui.report import table

__all__ = ["restore_text", "state_shape", "state_text"]


def state_text(state: MlState, style: Style) -> str:
    services = [("SERVICE", "STATE", "WHERE"), *((one.name, _state(one), one.address) for one in state.services)]
    parts = [table(services, style) or ["All ML services are off: see `ml` in cluster.yaml."]]
    # The long paths matter only for data that no service uses.
    is_idle = all(one.used is None for one in state.volumes)
    volumes = [(v.claim, v.node, _size(v.used), _size(v.free), v.path * is_idle) for v in state.volumes]
    parts.append(table([("VOLUME", "NODE", "USED", "FREE", "DIRECTORY"), *volumes], style))
    jobs = [
        (j.namespace, j.name, "waits" if j.reason else "runs", j.since[:16].replace("T", " "), _asks(j))
        for j in state.jobs
    ]
    parts.append(table([("NAMESPACE", "JOB", "STATE", "SINCE (UTC)", "ASKS FOR"), *jobs], style))
    parts.append([f"{job.namespace}/{job.name} waits: {job.reason}" for job in state.jobs if job.reason])
    parts.append([] if state.is_healthy else [f"{style.warn('try:')} mlops-infra doctor"])
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def state_shape(state: MlState) -> dict[str, Any]:
    """docs/reference/json.md, `ml status`."""
    return {name: list(entries) for name, entries in asdict(state).items()}


def restore_text(planned: MlRestore, style: Style) -> str:
    return (
        f"Experiments, models, images and buckets go back to {style.strong(planned.saved)}. Later changes are lost.\n"
        "MLflow, the registry and S3 are down meanwhile. An `up` follows."
    )


def _state(service: Service) -> str:
    return f"{service.ready} of {service.wanted} ready" if service.wanted else "not installed"


def _size(size: float | None) -> str:
    if size is None:
        return ""
    return f"{size / 2**30:.1f} GiB" if size >= 2**30 else f"{size / 2**20:.0f} MiB"


def _asks(job: QueuedJob) -> str:
    amounts = (
        f"{_size(amount)} {name}" if name in ("memory", "ephemeral-storage") else f"{amount:g} {name}"
        for name, amount in job.requests.items()
    )
    return ", ".join((f"{job.pods} pod{'s' * (job.pods != 1)}", *amounts))
