"""Keeps the state folder, which holds secrets and private keys, out of git."""

from __future__ import annotations

from pathlib import Path

from mlops_infra.errors import InfraError

__all__ = ["ignore_state"]


def ignore_state(config: Path) -> None:
    """Adds the folder to the .gitignore beside cluster.yaml, unless a line there names it. Raises InfraError."""
    path = config.parent / ".gitignore"
    try:
        text = path.read_bytes() if path.exists() else b""
        if not any(line.strip().strip(b"/") == b".mlops-infra" for line in text.splitlines()):
            with path.open("ab") as out:
                out.write(b"\n" if text and not text.endswith(b"\n") else b"")
                out.write(b"# Secrets, keys and backups of this workstation.\n.mlops-infra/\n")
    except OSError as error:
        raise InfraError(
            f"{config} was written, but {path} cannot be: {error.strerror}", remedy="Add `.mlops-infra/` to it by hand."
        ) from error
