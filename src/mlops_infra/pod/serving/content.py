"""What tells one version of an endpoint from another, and which versions a rollback has withdrawn."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import SERVES
from mlops_infra.pod.serving.switching import annotating, previous_of, version_of
from mlops_infra.pod.snapshots.restore import digest_of_file

CONTENT = "mlops/content"
"""The annotation of a pod template with the digests `asked`, `whole` and `program`."""
DATA = "mlops/data"
"""The annotation of a pod template with the digest that each address of --data had at its release."""
ROLLED_BACK_TO = "mlops/rolled-back-to"
"""The annotation of a Deployment with the version that the last rollback has chosen."""
_WITHDRAWN = "mlops/withdrawn"
REMEMBERED = 50


@dataclass(frozen=True)
class Content:
    """A version with its digests, which a stored one may lack."""

    version: str
    serves: str
    asked: str = ""
    """The digest of its model, code, options, secrets and data."""
    whole: str = ""
    """That of these, of the exact versions of its packages, and of what the platform adds."""
    program: str = ""
    """What it is without its options: the address of an MLflow model, or a digest of the weights or the code."""

    @classmethod
    def of(cls, template: Json) -> Content:
        annotations = template["metadata"]["annotations"]
        content = cls(version_of(template), annotations[SERVES], *annotations.get(CONTENT, "").split()[:3])
        if content.is_model:
            return replace(content, program=content.serves)
        return content

    @property
    def is_model(self) -> bool:
        return self.serves.startswith("models:")

    def withdrawn_for(self, target: Content) -> Content:
        """Returns what a rollback to `target` withdraws of it. A program that both have is not withdrawn."""
        if self.program == target.program:
            return replace(self, program="")
        return self

    def repeats(self, withdrawn: Content, served: Content, *, keeps_options: bool = False) -> bool:
        """Whether this brings back what was withdrawn.

        Neither a new release of some package must hide that, nor the options that a rollback has restored.
        """
        if (self.is_model or keeps_options) and served.program != self.program == withdrawn.program:
            return True
        return self.whole == withdrawn.whole or served.asked != self.asked == withdrawn.asked


def digest_of_values(*values: object) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:32]


def digest_of_folder(top: Path) -> str:
    paths = [Path(folder, name) for folder, folders, files in os.walk(top) for name in (*folders, *files)]
    return digest_of_files(top, [str(path.relative_to(top)) for path in paths])


def digest_of_files(top: Path, names: Iterable[str]) -> str:
    """Returns a digest of these files and links, without their times: a new checkout is the same code."""
    found: dict[str, object] = {}
    for name in names:
        path = top / name
        if path.is_symlink():
            found[name] = str(path.readlink())
        elif path.is_file():
            found[name] = (digest_of_file(path), os.access(path, os.X_OK))
    return digest_of_values(found)


def changed_data(first: Json, second: Json) -> list[str]:
    """Returns the addresses of --data that two pod templates share, and whose objects differed at their releases."""
    one, other = (json.loads(template["metadata"]["annotations"].get(DATA, "{}")) for template in (first, second))
    return sorted(url for url in one.keys() & other.keys() if one[url] != other[url])


def withdrawn_from(deployment: Json) -> list[Content]:
    annotations = deployment["metadata"].get("annotations", {})
    noted = json.loads(annotations.get(_WITHDRAWN, "{}"))
    versions = [Content(**fields) for fields in noted.get("versions", ())]
    # A stored rollback may name only its target, and no withdrawn versions.
    previous = previous_of(deployment)
    served = Content.of(deployment["spec"]["template"])
    if previous and noted.get("target") != annotations.get(ROLLED_BACK_TO) == served.version:
        versions.append(Content.of(previous).withdrawn_for(served))
    return versions


def withdrawing(versions: Iterable[Content], target: str = "") -> Json:
    """Returns the step of a patch that makes these the withdrawn versions. A rollback gives its `target`."""
    last = list(dict.fromkeys(versions))[-REMEMBERED:]
    return annotating(_WITHDRAWN, json.dumps({"target": target, "versions": list(map(asdict, last))}))
