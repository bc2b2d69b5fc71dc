"""The images that manifests name."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

__all__ = ["images_in"]

# In a pod, in a text such as the pod of local-path's helper, or in a Cluster of CloudNativePG.
_IMAGE = re.compile(r'"image(?:Name)?\\*": \\*"([^"\\]+)')


def images_in(manifest: Mapping[str, Any]) -> tuple[str, ...]:
    if manifest.get("kind") == "CustomResourceDefinition":  # large, and nothing runs its defaults
        return ()
    return tuple(_IMAGE.findall(json.dumps(manifest)))
