"""Tells a rank that has failed by itself from one that has lost a peer with its node."""

from __future__ import annotations

import socket
import time

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.log import PORT

_LONGEST_WAIT = 150
"""Seconds. Kubernetes gives up the pods of a dead node after about 80."""


def leave_if_peer_is_lost(job: Job) -> None:
    """Does what `leave_with_peers` does, but waits while a peer is silent.

    A collective operation can fail long before the API shows the loss, and that failure must not end the run.
    """
    end = time.monotonic() + _LONGEST_WAIT
    job.leave_with_peers()
    while job.peers and not job.stopping.is_set() and time.monotonic() < end:
        others = [pod for name, pod in job.pods().items() if name in job.peers and name != job.pod_name]
        is_silent = any(map(_is_silent, others))
        job.leave_with_peers()
        if not is_silent:
            return
        job.stopping.wait(2)


def _is_silent(pod: Json) -> bool:
    if pod["status"].get("phase") != "Running" or not pod["status"].get("podIP"):
        return False
    try:
        socket.create_connection((pod["status"]["podIP"], PORT), timeout=3).close()
    except OSError as error:
        # The port is open only on the pod's loopback, so a refusal is the usual sign of life.
        return not isinstance(error, ConnectionRefusedError)
    return False
