"""A copy of the running Python that works in any image: also one with another C library, or without any files.

It has its own dynamic loader and libraries, and those modules of the standard library that this process has imported.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

FOLDER = "/etc/mlops/python"
"""Where a replica has the copy, if its image is not the platform's."""
_PARTS_OF_GLIBC = ("libdl.so.2", "libm.so.6", "libpthread.so.0", "librt.so.1", "libutil.so.1")
"""An image's LD_PRELOAD may need these, and its own do not work with the copied C library."""


def command_in(folder: str) -> list[str]:
    """Returns the words that start the copy. They set no variable, which the user's program would inherit."""
    return [f"{folder}/ld.so", "--library-path", f"{folder}/lib", f"{folder}/bin/python3", "-X", "utf8"]


def copy_to(folder: Path) -> None:
    """Raises OSError or CalledProcessError."""
    loader = _loader()
    standard = Path(sysconfig.get_path("stdlib"))
    copies = {folder / "ld.so": loader, folder / "bin/python3": Path(sys.executable)}
    binaries = [Path(sys.executable).resolve()]
    for module in list(sys.modules.values()):
        file = Path(getattr(module, "__file__", None) or "")
        if file.is_relative_to(standard):
            copies[folder / "lib" / standard.name / file.relative_to(standard)] = file
            if file.suffix == ".so":
                binaries.append(file)
    for binary in binaries:
        listed = subprocess.run([loader, "--list", binary], capture_output=True, text=True, check=True).stdout
        for name, path in re.findall(r"(?m)^\s*([^/\s]+) => (/\S+)", listed):
            copies.setdefault(folder / "lib" / name, Path(path))
    for name in _PARTS_OF_GLIBC:
        if (loader.parent / name).exists():
            copies.setdefault(folder / "lib" / name, loader.parent / name)
    # Python looks for this folder even if all of its extensions are built in.
    (folder / "lib" / standard.name / "lib-dynload").mkdir(parents=True, exist_ok=True)
    for copy, original in copies.items():
        copy.parent.mkdir(parents=True, exist_ok=True)
        # An init container runs again after a reboot, and a library may be read-only.
        copy.unlink(missing_ok=True)
        shutil.copy(original, copy)


def _loader() -> Path:
    found = re.search(r"(?m) (/\S+/ld-[^/\s]*\.so[.\d]*)$", Path("/proc/self/maps").read_text("utf-8"))
    if not found:
        raise OSError(f"{sys.executable} has no dynamic loader")
    return Path(found[1])
