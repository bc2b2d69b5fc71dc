"""The files of shipped programs, as a pod sees them."""


def write_volume(source, data, folder):
    """Writes the `data` of a ConfigMap as the kubelet does for a volume with this `configMap`."""
    for item in source.get("items") or [{"key": key, "path": key} for key in data]:
        (folder / item["path"]).parent.mkdir(parents=True, exist_ok=True)
        (folder / item["path"]).write_text(data[item["key"]], "utf-8")
    return folder


def mounted(programs, folder):
    return write_volume(programs.volume("any")["configMap"], programs.files, folder)
