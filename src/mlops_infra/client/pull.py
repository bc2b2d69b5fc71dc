"""Brings the saved files of a run to this machine, without overwriting anything that exists only here."""

from __future__ import annotations

import filecmp
import io
import json
import tarfile
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from mlops_infra.client.runs import Run
from mlops_infra.client.session import Session
from mlops_infra.client.tree import root_of
from mlops_infra.errors import InfraError


def pull(session: Session, run: Run, to: Path | None, *, overwrite: bool) -> list[Path]:
    """Returns the paths of the files. A notebook's go into the working tree, and a run's into outputs/ID."""
    tracking, remote = session.tracking, f"{run.artifacts}/outputs"
    if not (names := list(tracking.files(remote))):
        return []
    folder = to or (root_of(Path.cwd()) if run.kind == "notebook" else Path("outputs", run.id))
    for name in names:
        if ".git" in Path(name.lower()).parts or not (folder / name).resolve().is_relative_to(folder.resolve()):
            raise InfraError(f"{name} would be written outside {folder}, or into git's own files")
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".mlops-pull-", dir=folder) as staged, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: tracking.download(f"{remote}/{name}", Path(staged, name)), names))
        present = (name for name in names if (folder / name).exists() and not overwrite)
        differing = [name for name in present if not filecmp.cmp(folder / name, Path(staged, name), shallow=False)]
        sent = _sent(session, run) if differing and run.kind == "notebook" else {}
        if changed := [name for name in differing if name not in sent or sent[name] != (folder / name).read_bytes()]:
            raise InfraError(
                f"Nothing was fetched: these files in {folder} have other content",
                details="\n".join(changed[:20]),
                remedy=f"mlops pull {run.id} --to ANOTHER-FOLDER, or --overwrite to lose them.",
            )
        for name in names:
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            if (folder / name).is_file():
                Path(staged, name).chmod((folder / name).stat().st_mode)
            Path(staged, name).replace(folder / name)
    return [folder / name for name in names]


def _sent(session: Session, run: Run) -> dict[str, bytes]:
    """The files as the notebook got them."""
    download = session.tracking.download
    archive = download(json.loads(download(f"{run.artifacts}/mlops.json"))["code"])
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        return {one.name: content.read() for one in files if one.isfile() and (content := files.extractfile(one))}
