"""The ConfigMaps in which the sidecar publishes what every team may know."""

import json

from mlops_infra.pod.common.api import Api, path_of
from mlops_infra.pod.common.web import Json

CONFIG_MAPS = path_of("kueue-system", "configmaps")


def publish(api: Api, name: str, stored: Json | None, content: Json) -> None:
    """Replaces the ConfigMap `stored`. That fails if another replica has changed it meanwhile."""
    data = {"json": json.dumps(content, default=str, separators=(",", ":"), sort_keys=True)}
    if stored is None:
        api.call("POST", CONFIG_MAPS, {"metadata": {"name": name}, "data": data})
    elif stored.get("data") != data:
        api.call("PUT", f"{CONFIG_MAPS}/{name}", stored | {"data": data})
