"""The ConfigMaps in which the sidecar publishes what every team may know."""

import json

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api, path_of

CONFIG_MAPS = path_of("kueue-system", "configmaps")


def publish(api: Api, name: str, stored: Json | None, content: Json, **more: Json) -> None:
    """Replaces the ConfigMap `stored`. That fails if another replica has changed it meanwhile.

    `content` gets the key `json`, which is the one that `mlops` reads.
    """
    values = {"json": content, **more}
    data = {key: json.dumps(value, default=str, separators=(",", ":"), sort_keys=True) for key, value in values.items()}
    if stored is None:
        api.call("POST", CONFIG_MAPS, {"metadata": {"name": name}, "data": data})
    elif stored.get("data") != data:
        api.call("PUT", f"{CONFIG_MAPS}/{name}", stored | {"data": data})
