"""The init container of a replica: it unpacks the archive of its version, whose path and digest are the arguments."""

from __future__ import annotations

import os
import shutil
import sys
import tarfile

from .environment import WORK
from .restore import digest_of_file
from .tracking import Tracking

if __name__ == "__main__":
    # It runs again after a reboot, and then the files may be incomplete.
    for folder in WORK.iterdir():
        shutil.rmtree(folder, ignore_errors=True)
    path, digest = sys.argv[1:]
    Tracking(os.environ, retry_seconds=120).download(path, archive := WORK / "version.tar.gz")
    if digest_of_file(archive) != digest:
        sys.exit(f"mlops: {path} in the store is not the version that was released. Run `mlops serve` again.")
    with tarfile.open(archive) as files:
        files.extractall(WORK, filter="tar")  # An environment has an absolute link to its Python
    archive.unlink()
