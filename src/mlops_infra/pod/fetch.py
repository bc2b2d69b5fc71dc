"""The init container of a replica: it unpacks the archive of its version, and fetches its data sets.

The arguments are the archive's path, the cache's size, the addresses of the data sets, and the archive's digest.
For a program in another image it also provides the Python that masks its log.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from threading import Event

from mlops_infra.pod import shipping
from mlops_infra.pod.common import portable_python
from mlops_infra.pod.common.environment import WORK
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.folders import DATA_VARIABLE, is_folder
from mlops_infra.pod.contract.names import OWN_LOGIN
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.node_cache.data import DataSets
from mlops_infra.pod.node_cache.folder_check import check_folders
from mlops_infra.pod.serving.archives import unpack

_LONGEST_PULL = 3 * 3600


def main(path: str, cache_size: str, *more: str) -> None:
    *urls, digest = more
    # It runs again after a reboot, and then the files may be incomplete.
    for folder in WORK.iterdir():
        shutil.rmtree(folder, ignore_errors=True)
    # The program mounts it, and the kubelet would create it for root.
    (cache.CACHE / "environments").mkdir(exist_ok=True)
    if Path(portable_python.FOLDER).is_dir():
        _copy_python()
    own = {name.removeprefix(OWN_LOGIN): value for name, value in os.environ.items() if name.startswith(OWN_LOGIN)}
    check_folders(json.loads(os.environ.get(DATA_VARIABLE, "{}")), say)
    unpack(Tracking(own, retry_seconds=120), path, digest)
    if not all(map(is_folder, urls)):
        sets = DataSets(int(cache_size), say, Event(), is_for_replica=True)
        sets.provide_all(urls, view := cache.hold_view(os.environ["POD"]))
        # The helper holds the view only after the program's image is pulled. Until then it must not look abandoned.
        os.utime(view, (time.time(), time.time() + _LONGEST_PULL))


def _copy_python() -> None:
    """Starts the masking program as the replica will, because only that process knows which modules it needs."""
    _, *arguments = shipping.command("mlops_infra.pod.masked_program", "--copy-python", portable_python.FOLDER)
    options = ["-I", "-S", "-X", "utf8", "-X", f"pycache_prefix={sys.pycache_prefix}", "-B"]
    if subprocess.run([sys.executable, *options, *arguments], check=False).returncode:
        raise RunError("The program that masks the log cannot be set up.", "Ask your administrator: mlops-infra doctor")


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except RunError as error:
        sys.exit(f"mlops: {error.problem} {error.remedy}")
