"""Files as Windows saves them: scripts that Linux cannot start, and settings that uv cannot read."""

from __future__ import annotations

import codecs
import posixpath
from pathlib import Path

from mlops_infra.client.project.decoding import decode_leniently, is_wide

SHELL_SUFFIXES = (".sh", ".bash", ".zsh", ".slurm", ".sbatch")
_SUFFIXES = {"", ".py", ".pl", ".r", ".rb", ".jl", ".js", ".job", ".pbs", *SHELL_SUFFIXES}
_LARGEST = 2**20
_OF_UV = ("pyproject.toml", "uv.toml", "uv.lock")


def may_be_script(name: str, size: int) -> bool:
    return 0 < size <= _LARGEST and posixpath.splitext(name)[1].lower() in _SUFFIXES


def may_need_mending(name: str, size: int) -> bool:
    return posixpath.basename(name) in _OF_UV or may_be_script(name, size)


def for_linux(name: str, content: bytes) -> bytes:
    """Returns a script or a file of uv as plain UTF-8, the script with Unix line ends, and any other file as it is."""
    if not may_need_mending(name, len(content)):
        return content
    script = decode_leniently(content).encode() if is_wide(content) else content.removeprefix(codecs.BOM_UTF8)
    if posixpath.basename(name) in _OF_UV:
        return script
    # An installer has an archive behind its script.
    if b"\0" in script or not (name.endswith(SHELL_SUFFIXES) or script.startswith(b"#!")):
        return content
    # In a script of Unix, a few such line ends may be meant, as in the text of an HTTP request.
    if script.partition(b"\n")[0].endswith(b"\r"):
        return script.replace(b"\r\n", b"\n")
    return script


def is_mended_copy(copy: Path, local: Path) -> bool:
    """Whether a file is what would be sent of a local one."""
    if not (copy.is_file() and local.is_file() and may_need_mending(local.name, local.stat().st_size)):
        return False
    return for_linux(local.name, local.read_bytes()) == copy.read_bytes()
