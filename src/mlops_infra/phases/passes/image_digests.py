"""Images of add-ons by digest: a tag can be moved to other content, a digest cannot."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

from mlops_infra.core import Phase
from mlops_infra.phases.passes.manifests import map_manifests
from mlops_infra.resources.api_objects import Manifest

__all__ = ["with_digests"]


def with_digests(phase: Phase, digests: Mapping[str, str]) -> Phase:
    """The phase with `name:tag@digest` wherever an API object names an image whose digest is known.

    `digests` is by full image name with tag. Images in texts count too, such as the pod of local-path's helper.
    """
    if not digests:
        return phase
    known = re.compile(rf"(?:{'|'.join(map(re.escape, digests))})(?![\w.@-])")

    def pinned(manifest: Manifest) -> Manifest:
        return dict(json.loads(known.sub(lambda found: f"{found[0]}@{digests[found[0]]}", json.dumps(manifest))))

    return map_manifests(phase, pinned)
