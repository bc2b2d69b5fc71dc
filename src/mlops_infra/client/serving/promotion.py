"""`mlops promote`: a person's decision for a held canary, or for a version on probation."""

from __future__ import annotations

import time
from dataclasses import replace

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run, run_of
from mlops_infra.client.serving.endpoints import deployment_named
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.api import unchanged_since
from mlops_infra.pod.contract.endpoints import ENDPOINT, PROMOTED
from mlops_infra.pod.serving.probation import probation_of
from mlops_infra.pod.serving.rejections import rejections_of, remembering
from mlops_infra.pod.serving.switching import version_of


def promote(session: Session, name: str) -> Run:
    """Lets the held canary take over, and returns its release. A repetition returns that again while it goes on."""
    deployment_named(session, name)
    for job in session.items("jobs", f"{ENDPOINT}={name}"):
        release = run_of(job)
        if release.has_ended:
            continue
        if not release.is_held and PROMOTED not in job["metadata"]["annotations"]:
            remedy = f"Only a release with --hold waits for that, after its replay: mlops logs -f {release.id}"
            raise InfraError(f"The release {release.id} of {name} does not wait for a decision", remedy=remedy)
        decision = {PROMOTED: session.login.person}
        return run_of(session.api("PATCH", f"jobs/{release.job}", {"metadata": {"annotations": decision}}) or job)
    remedy = "`mlops serve --hold` starts one. `mlops ps --all` shows if the last one was promoted or rejected."
    raise InfraError(f"{name} has no held canary", remedy=remedy)


def end_probation(session: Session, name: str) -> None:
    """Lets the served version count as passed, also if it has failed."""
    deployment = deployment_named(session, name)
    version = version_of(deployment["spec"]["template"])
    probation = probation_of(deployment)
    if probation is None or probation.version != version:
        raise InfraError(f"The version that {name} serves has no probation", remedy="mlops ps")
    others = [rejection for rejection in rejections_of(deployment) if rejection.content.version != version]
    passed = replace(probation, state="passed", why="", decided=time.time())
    session.api(
        "PATCH", f"deployments/serve-{name}", [unchanged_since(deployment), passed.noting(), remembering(others)]
    )
