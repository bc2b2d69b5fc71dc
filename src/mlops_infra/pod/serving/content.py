"""What tells one version of an endpoint from another, and which versions a rollback has withdrawn."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path

from mlops_infra.pod.common.endpoint_labels import SERVES
from mlops_infra.pod.common.web import Json
from mlops_infra.pod.serving.switching import annotating, previous_of, version_of
from mlops_infra.pod.snapshots.restore import digest_of_file

CONTENT = "mlops/content"
"""The annotation of a pod template with the digests `asked` and `whole`."""
ROLLED_BACK_TO = "mlops/rolled-back-to"
"""The annotation of a Deployment with the version that the last rollback has chosen."""
_WITHDRAWN = "mlops/withdrawn"
_REMEMBERED = 50


@dataclass(frozen=True)
class Content:
    """A version with its digests, which those of releases 0.3 and 0.4 lack."""

    version: str
    serves: str
    asked: str = ""
    """The digest of its model, code, options, secrets and data."""
    whole: str = ""
    """That of these, of the exact versions of its packages, and of what the platform adds."""

    @classmethod
    def of(cls, template: Json) -> Content:
        annotations = template["metadata"]["annotations"]
        return cls(version_of(template), annotations[SERVES], *annotations.get(CONTENT, "").split()[:2])

    def repeats(self, withdrawn: Content, served: Content) -> bool:
        """Whether this brings back what was withdrawn.

        Neither a new release of some package must hide that, nor for a model the options that a rollback has restored.
        """
        if self.serves.startswith("models:") and served.serves != self.serves == withdrawn.serves:
            return True
        return self.whole == withdrawn.whole or served.asked != self.asked == withdrawn.asked


def digest_of_values(*values: object) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:32]


def digest_of_folder(top: Path) -> str:
    """Returns a digest of its files and links, without their times: a new checkout is the same code."""
    found: dict[str, object] = {}
    for folder, folders, files in os.walk(top):
        for name in (*folders, *files):
            path = Path(folder, name)
            if path.is_symlink():
                found[str(path.relative_to(top))] = str(path.readlink())
            elif path.is_file():
                found[str(path.relative_to(top))] = (digest_of_file(path), os.access(path, os.X_OK))
    return digest_of_values(found)


def withdrawn_from(deployment: Json) -> list[Content]:
    annotations = deployment["metadata"].get("annotations", {})
    noted = json.loads(annotations.get(_WITHDRAWN, "{}"))
    versions = [Content(**fields) for fields in noted.get("versions", ())]
    # The rollback of release 0.4 notes only its target.
    previous = previous_of(deployment)
    if previous and noted.get("target") != annotations.get(ROLLED_BACK_TO) == version_of(
        deployment["spec"]["template"]
    ):
        versions.append(Content.of(previous))
    return versions


def withdrawing(versions: Iterable[Content], target: str = "") -> Json:
    """Returns the step of a patch that makes these the withdrawn versions. A rollback gives its `target`."""
    last = list(dict.fromkeys(versions))[-_REMEMBERED:]
    return annotating(_WITHDRAWN, json.dumps({"target": target, "versions": list(map(asdict, last))}))
