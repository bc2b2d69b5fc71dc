"""A wheel with only `mlops` and the manual, which an administrator passes on with a grant.

It is packed from the files of this installation, so it needs neither a checkout nor a build tool.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping
from pathlib import Path

from mlops_infra import __version__
from mlops_infra.client.page.assets import static_files
from mlops_infra.client.runs.inside import PACKAGES, client_files
from mlops_infra.common.files import write_atomically
from mlops_infra.errors import InfraError
from mlops_infra.pod.shipping import zip_files
from mlops_infra.terminal.manual_pages import list_pages

REQUIREMENTS = (
    *PACKAGES,
    "starlette>=1.0",
    "uvicorn>=0.38",
    "cryptography>=43",
    "cryptography<49; sys_platform == 'darwin' and platform_machine == 'x86_64'",
    "truststore>=0.10.5; sys_platform == 'darwin' or sys_platform == 'win32'",
    "tzdata; sys_platform == 'win32'",
)
"""Those of our dependencies that `mlops` needs on a laptop."""
_NAME = "mlops_infra_client"
_FOLDER = f"_{_NAME}"
"""Holds the package `mlops_infra`, so that no file collides with one of mlops-infra in the same environment.

A .pth file puts this folder at the end of Python's path. An installed mlops-infra therefore takes precedence.
"""
_METADATA = """\
Metadata-Version: 2.4
Name: mlops-infra-client
Summary: The command mlops, which trains and serves models on a platform of mlops-infra.
License-Expression: Apache-2.0
Classifier: Private :: Do Not Upload
Requires-Python: >=3.11
"""
_WHEEL = "Wheel-Version: 1.0\nGenerator: mlops-infra\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
_ENTRY_POINTS = "[console_scripts]\nmlops = mlops_infra.client.main:main\n"


def write_client_wheel(folder: Path) -> Path:
    """Writes the wheel into a folder, and returns its path. Raises InfraError if it cannot be written."""
    name, content = _pack_wheel()
    path = folder / name
    try:
        folder.mkdir(parents=True, exist_ok=True)
        # Another command may be writing the same wheel, or a colleague copying it.
        write_atomically(path, content)
    except OSError as error:
        raise InfraError(
            f"{path} cannot be written: {error.strerror}",
            remedy="Choose a folder that you can write to: mlops-infra access client --out FOLDER",
        ) from error
    return path


def _pack_wheel() -> tuple[str, bytes]:
    """Returns the wheel's file name and content. Both depend only on the files and the requirements."""
    files = {f"{_FOLDER}/{path}": content for path, content in client_files().items()}
    files |= {f"{_FOLDER}/mlops_infra/client/page/static/{name}": content for name, content in static_files().items()}
    files |= {f"{_FOLDER}/mlops_infra/_data/docs/{page.name}.md": page.file.read_bytes() for page in list_pages()}
    files[f"{_NAME}.pth"] = f"{_FOLDER}\n".encode()
    requirements = "".join(f"Requires-Dist: {requirement}\n" for requirement in REQUIREMENTS)
    digest = hashlib.sha256((_record_of(files) + requirements).encode()).hexdigest()
    # PyPI refuses a version with `+`, so no package there can stand in for this one. Without a letter, installers
    # would read a digest of digits as a number, and drop its leading zeros.
    version = f"{__version__}+h{digest[:8]}"
    info = f"{_NAME}-{version}.dist-info"
    files[f"{info}/METADATA"] = f"{_METADATA}Version: {version}\n{requirements}".encode()
    files[f"{info}/WHEEL"] = _WHEEL.encode()
    files[f"{info}/entry_points.txt"] = _ENTRY_POINTS.encode()
    files[f"{info}/RECORD"] = f"{_record_of(files)}{info}/RECORD,,\n".encode()
    return f"{_NAME}-{version}-py3-none-any.whl", zip_files(files)


def _record_of(files: Mapping[str, bytes]) -> str:
    """Returns the lines of a wheel's RECORD: each file with its hash and size."""
    lines = []
    for path, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        lines.append(f"{path},sha256={digest},{len(content)}\n")
    return "".join(lines)
