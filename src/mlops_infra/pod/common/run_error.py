"""The failure of a run, and the remedies that several parts name. It imports nothing, so a client starts quickly."""

from __future__ import annotations

IMAGE_REMEDY = "Correct --image, or choose a --python whose image the platform can pull."
DISK_REMEDY = "Write less to the pod's disk: keep fewer checkpoints, and put large files into S3."
MEMORY_REMEDY = "Ask for more with --memory, or use smaller batches and fewer DataLoader workers."


class RunError(Exception):
    """The run cannot go on."""

    def __init__(self, problem: str, remedy: str) -> None:
        super().__init__(problem)
        self.problem, self.remedy = problem, remedy
