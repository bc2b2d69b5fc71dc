"""Asks a node which image a tag names now. Only the kubelet has all mirrors, logins and pull secrets of a platform.

A pinned image is `NAME:TAG@DIGEST`, or the id of an image that is in no registry. Every release can run both.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from mlops_infra.common.image_name import ImageName
from mlops_infra.common.json_types import Json
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.jobs import NO_IMAGE, is_final, pull_cause
from mlops_infra.pod.contract.order import Gpus
from mlops_infra.pod.contract.short_disk import SHORT_DISK, avoiding_short_disks
from mlops_infra.pod.jobs import objects

LOOKS_UP = "mlops/looks-up-image"
"""The label of a pod that only shows which image its node has pulled."""
_FAILURES = (*NO_IMAGE, "CreateContainerError", "CreateContainerConfigError")
_IMPORTED = re.compile(r"((docker\.io/library/)?import-[\d-]+@)?sha256:\w+")
"""What containerd reports for an image that it has not pulled."""
_SAY_AFTER = 5
_LONGEST_WAIT_FOR_NODE = 60
_TRY_AGAIN = "Try again, or name the image with its digest: --image NAME@sha256:…"


class ImageUnknownError(RunError):
    """What a tag names cannot be learned now, but a later attempt may work."""


@dataclass(frozen=True)
class _Answer:
    """The image that a node has started, as NAME@DIGEST or else as its id; or why it has started none."""

    image: str = ""
    failure: str = ""


@dataclass(frozen=True, kw_only=True)
class NodeLookup:
    """Looks images up with a pod like that of a run, which reserves nothing and does not wait in the queue."""

    api: Callable[..., Any]
    nodes: list[Json]
    account: str
    """The service account whose pull secrets count."""
    gpus: Gpus | None
    domain: str
    say: Callable[[str], None]
    seconds: int = 86400
    """How long a pull may take."""

    def pin(self, image: str) -> str:
        """Returns the image that this tag names now. Raises RunError, and the errors of `api`.

        It returns the tag itself if the node reports a digest that other nodes cannot pull.
        """
        answer = self._ask(image, "Always")
        if answer.failure:
            return self._imported_copy(image, answer.failure)
        is_same_repository = _is_pulled_from(image, answer.image)
        pinned = answer.image
        if is_same_repository:
            pinned = f"{image}@{ImageName.of(answer.image).digest}"
        # containerd reports any of the digests under which it has pulled this content. An earlier one may have been
        # collected by the platform's registry, or belong to another repository.
        is_doubtful = not is_same_repository or image.startswith(f"registry.{self.domain}")
        if is_doubtful and (failure := self._ask(pinned, "Always").failure):
            if not is_final(failure):
                raise ImageUnknownError(f"The image {pinned} cannot be pulled: {failure}", _TRY_AGAIN)
            self.say(f"the nodes cannot tell the digest of {image}, so each pod asks the registry for the tag")
            return image
        return pinned

    def _imported_copy(self, image: str, failure: str) -> str:
        """Returns an image that somebody has put on a node. A copy from the registry may be outdated."""
        copy = self._ask(image, "Never").image
        if _IMPORTED.fullmatch(copy):
            self.say(f"{image} cannot be pulled, so only the nodes that have this copy of it can run it: {copy}")
            return copy
        problem = f"The image {image} cannot be pulled: {failure}"
        remedy = "Correct --image, or push the image." if is_final(failure) else _TRY_AGAIN
        if copy:
            remedy = f"Try again. To run the copy that a node has, which may be outdated: --image {copy}"
        if is_final(failure):
            raise RunError(problem, remedy)
        raise ImageUnknownError(problem, remedy)

    def _ask(self, image: str, policy: str) -> _Answer:
        created = self.api("POST", "pods", self._pod(image, policy))
        path = f"pods/{created['metadata']['name']}"
        try:
            return self._wait_for_answer(path, image)
        finally:
            with suppress(Exception):  # A later lookup deletes what is left.
                self.api("DELETE", path, gracePeriodSeconds=0)
                self._delete_left_pods(created["metadata"]["creationTimestamp"])

    def _wait_for_answer(self, path: str, image: str) -> _Answer:
        began = time.monotonic()
        has_said = False
        while pod := self.api("GET", path):
            if answer := _answer_in(pod):
                return answer
            seconds = time.monotonic() - began
            node = pod["spec"].get("nodeName")
            if pod["status"].get("phase") == "Failed" or seconds > self.seconds:
                why = pod["status"].get("message", "it has not answered")
                raise ImageUnknownError(f"The node {node} could not look up {image}: {why}", _TRY_AGAIN)
            if not node and seconds > _LONGEST_WAIT_FOR_NODE:
                raise ImageUnknownError(f"No node can look up {image}: {self._why_no_node(pod)}", _TRY_AGAIN)
            if seconds > _SAY_AFTER and not has_said:
                self.say(f"waiting until a node has pulled {image}, to learn its digest")
                has_said = True
            time.sleep(min(0.1 + seconds / 20, 2))
        raise ImageUnknownError(f"The pod that was to look up {image} has been deleted", _TRY_AGAIN)

    def _why_no_node(self, pod: Json) -> str:
        if full := [node["metadata"]["name"] for node in self.nodes if SHORT_DISK in node["metadata"]["labels"]]:
            return f"the disk is full on {some_of(full, 3)} (an administrator sees why with `mlops-infra doctor`)"
        return " ".join(condition.get("message", "") for condition in pod["status"].get("conditions", ()))

    def _delete_left_pods(self, now: str) -> None:
        """Deletes the ended pods of earlier days, whose `mlops` was killed or has lost its connection."""
        for pod in self.api("GET", "pods", labelSelector=LOOKS_UP)["items"]:
            has_ended = pod["status"].get("phase") in ("Succeeded", "Failed")
            if has_ended and pod["metadata"]["creationTimestamp"][:10] < now[:10]:
                self.api("DELETE", f"pods/{pod['metadata']['name']}")

    def _pod(self, image: str, policy: str) -> Json:
        # An image without a shell fails to start, and the kubelet reports it all the same.
        container = objects.container("image", image, ["sh", "-c", ":"], {})
        container |= {"imagePullPolicy": policy, "env": [], "volumeMounts": []}
        container["resources"] = {"requests": {"cpu": "0", "memory": "0"}}
        spec = objects.pod({}, [container], has_gpus=bool(self.gpus))["spec"]
        spec |= {"volumes": [], "restartPolicy": "Never", "activeDeadlineSeconds": self.seconds}
        spec |= {"serviceAccountName": self.account, "automountServiceAccountToken": False}
        # Any node will do while those with the run's type of GPU are down.
        preferences = [{"weight": 50, "preference": term} for term in self.gpus.node_terms] if self.gpus else []
        if best := self._best_nodes(image):
            term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": best}]}
            preferences.append({"weight": 100, "preference": term})
        preferred = {"preferredDuringSchedulingIgnoredDuringExecution": preferences}
        spec["affinity"] = avoiding_short_disks({"nodeAffinity": preferred})
        return objects.manifest("Pod", f"image-{secrets.token_hex(4)}", {LOOKS_UP: "true"}, spec=spec)

    def _best_nodes(self, image: str) -> list[str]:
        """Returns the nodes that have the image, or else those that will need it for their GPUs."""
        best = [node for node in self.nodes if ImageName.of(image) in _images_on(node)]
        if not best and self.gpus:
            best = [node for node in self.nodes if int(node["status"]["allocatable"].get(self.gpus.resource, 0))]
        return [node["metadata"]["name"] for node in best]


def _images_on(node: Json) -> list[ImageName]:
    return [ImageName.of(name) for image in node["status"].get("images") or () for name in image.get("names") or ()]


def _answer_in(pod: Json) -> _Answer | None:
    for status in pod["status"].get("containerStatuses", ()):
        if status.get("imageID"):
            return _Answer(image=status["imageID"])
        waiting = status["state"].get("waiting", {})
        if waiting.get("reason") in _FAILURES:
            return _Answer(failure=pull_cause(waiting.get("message") or waiting["reason"]))
    return None


def _is_pulled_from(image: str, reported: str) -> bool:
    """Whether a node has the reported image from the repository of this one."""
    asked = ImageName.of(image)
    found = ImageName.of(reported)
    return bool(found.digest) and (asked.registry, asked.repository) == (found.registry, found.repository)
