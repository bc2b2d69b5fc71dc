"""Images of add-ons by digest: a tag can be moved to other content, a digest cannot."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import replace

from mlops_infra.core import Phase, Resource
from mlops_infra.resources import ApiObjects

__all__ = ["with_digests"]


def with_digests(phase: Phase, digests: Mapping[str, str]) -> Phase:
    """The phase with `name:tag@digest` wherever an API object names an image whose digest is known.

    `digests` is by full image name with tag. Images in texts count too, such as the pod of local-path's helper.
    """
    if not digests:
        return phase
    known = re.compile(rf"(?:{'|'.join(map(re.escape, digests))})(?![\w.@-])")

    def applied(resource: Resource) -> Resource:
        if not isinstance(resource, ApiObjects):
            return resource
        text = known.sub(lambda found: f"{found[0]}@{digests[found[0]]}", json.dumps(resource.manifests))
        return replace(resource, manifests=tuple(json.loads(text)))

    return phase.map_resources(applied)
