"""Why the Job of a run or of a starter waits: for the queue, a node, an image or a folder."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from decimal import Decimal

from mlops_infra.client.base.folders import list_folders, with_folder_faults
from mlops_infra.client.base.gpus import read_board
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.mount_failures import mount_failures
from mlops_infra.common.json_types import Json
from mlops_infra.kube.node import Node
from mlops_infra.kube.pod import Pod
from mlops_infra.kube.queue import queued_jobs, why_not_running
from mlops_infra.pod.contract.folders import CLAIM_PREFIX
from mlops_infra.pod.contract.store_needs import UNFINISHED_PODS
from mlops_infra.pod.jobs.folder_mounts import claimed_folders

_DUE = "its guaranteed GPUs are free or being freed, which takes up to two minutes"


def why_jobs_wait(
    session: Session,
    waiting: Sequence[Json],
    noted: Mapping[str, str],
    pods: list[Json] | None = None,
    board: Json | None = None,
) -> dict[str, str]:
    """Returns by name why each of these Jobs waits, or nothing if it runs. `noted` is what their own pods say."""
    if not waiting:
        return {}
    if pods is None:
        pods = session.items("pods", fieldSelector=UNFINISHED_PODS)
    if board is None:
        board = read_board(session)
    own = [pod for pod in map(Pod, pods) if "deletionTimestamp" not in pod.metadata]
    reasons = {}
    if any(job["spec"].get("suspend") for job in waiting):
        only = f"kueue.x-k8s.io/job-uid={waiting[0]['metadata']['uid']}" if len(waiting) == 1 else ""
        queue = session.items("workloads", only), session.items("localqueues")
        nodes, used = session.items("nodes", namespace=""), board.get("used", {})
        used = {node: {name: Decimal(amount) for name, amount in used[node].items()} for node in used}
        reasons = {queued.name: queued.reason for queued in queued_jobs(*queue, pods, nodes, used=used)}
    for job in waiting:
        if job["metadata"]["uid"] in board.get("due", ()):
            reasons[job["metadata"]["name"]] = _DUE
    reasons |= mount_failures(session, own)
    needed = {job["metadata"]["name"]: claimed_folders(job["spec"]["template"]) for job in waiting}
    folders = list_folders(session) if any(needed.values()) else []
    all_nodes = []
    if any(not pod.node for pod in own):
        all_nodes = [Node(node) for node in session.items("nodes", namespace="")]

    def explained(job: str) -> str:
        if noted.get(job) and job not in reasons:
            return noted[job]
        if noted.get(job) and "has given its GPUs back" in reasons[job]:
            return f"{noted[job]}; {reasons[job]}"
        its_pods = [pod for pod in own if pod.owner == job]
        why = reasons.get(job) or why_not_running(session.namespace, job, its_pods, all_nodes)
        # The rest is a command of kubectl, or Kueue's count of the nodes.
        reason = re.split("; if that lasts|: couldn't assign flavors to pod set main: topology", why)[0]
        if f'failed to create subPath directory for volumeMount "{CLAIM_PREFIX}' in reason:
            reason = "a path of --data was not found in its folder"
        if reason and needed[job]:
            reason = with_folder_faults(reason, needed[job], folders)
        return reason

    return {job: explained(job) for job in needed}
