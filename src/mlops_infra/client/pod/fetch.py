"""The init container of a replica: it unpacks the archive of its version, whose path is the argument."""

from __future__ import annotations

import os
import shutil
import sys
import tarfile

from .environment import WORK
from .tracking import Tracking

if __name__ == "__main__":
    # It runs again after a reboot, and then the files may be incomplete.
    for folder in WORK.iterdir():
        shutil.rmtree(folder, ignore_errors=True)
    Tracking(os.environ, patience=120).download(sys.argv[1], archive := WORK / "version.tar.gz")
    with tarfile.open(archive) as files:
        files.extractall(WORK, filter="tar")  # An environment has an absolute link to its Python
    archive.unlink()
