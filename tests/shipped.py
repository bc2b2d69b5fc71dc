"""The files of shipped programs, as a pod sees them."""

import base64
import io
import zipfile

from mlops_infra.pod import entry, shipping

PYTHON_PATH = [shipping.ARCHIVE, f"{shipping.ARCHIVE}/{entry.LIBRARIES}"]
"""What a test's own code in a pod needs to import our modules."""


def write_volume(source, config_map, folder):
    """Writes a ConfigMap as the kubelet does for a volume with this `configMap`."""
    data = {key: text.encode() for key, text in config_map.get("data", {}).items()}
    data |= {key: base64.b64decode(text) for key, text in config_map.get("binaryData", {}).items()}
    for item in source.get("items") or [{"key": key, "path": key} for key in data]:
        (folder / item["path"]).parent.mkdir(parents=True, exist_ok=True)
        (folder / item["path"]).write_bytes(data[item["key"]])
    return folder


def mounted(programs, folder):
    """Returns the path of their archive."""
    return write_volume({}, {"binaryData": programs.binary_data()}, folder) / shipping.KEY


def files_in(config_map):
    """Returns the texts in its archive, by their paths."""
    with zipfile.ZipFile(io.BytesIO(base64.b64decode(config_map["binaryData"][shipping.KEY]))) as archive:
        return {path: archive.read(path).decode() for path in archive.namelist()}
