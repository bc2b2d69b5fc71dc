"""Brings the saved files of a run to this machine, without overwriting anything that exists only here."""

from __future__ import annotations

import filecmp
import hashlib
import io
import json
import tarfile
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from mlops_infra.client.login import home
from mlops_infra.client.pod.tracking import own_name, stored_name
from mlops_infra.client.runs import Run
from mlops_infra.client.session import Session
from mlops_infra.client.tree import root_of
from mlops_infra.errors import InfraError


def pull(session: Session, run: Run, to: Path | None, *, overwrite: bool) -> list[Path]:
    """Returns the paths of the files. A notebook's go into the working tree, and a run's into outputs/ID."""
    tracking, remote = session.tracking, f"{run.artifacts}/outputs"
    if not (names := list(map(own_name, tracking.files(remote)))):
        return []
    folder = to or (root_of(Path.cwd()) if run.kind == "notebook" else Path("outputs", run.id))
    top = folder.resolve()
    for name in names:
        path = (folder / name).resolve()
        if not path.is_relative_to(top) or ".git" in map(str.lower, path.relative_to(top).parts):
            raise InfraError(f"{name} would be written outside {folder}, or into git's own files")
        if path.is_dir() or any(map(Path.is_file, path.parents)):
            brief = f"Nothing was fetched: a file or folder is in the way of {folder / name}"
            raise InfraError(brief, remedy=f"mlops pull {run.id} --to ANOTHER-FOLDER")
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".mlops-pull-", dir=folder) as staged, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: tracking.download(f"{remote}/{stored_name(name)}", Path(staged, name)), names))
        present = (name for name in names if (folder / name).exists() and not overwrite)
        differing = [name for name in present if not filecmp.cmp(folder / name, Path(staged, name), shallow=False)]
        sent = _sent(session, run) if differing and run.kind == "notebook" else {}
        real = {name: (folder / name).resolve().relative_to(top).as_posix() for name in differing}
        changed = [name for name, one in real.items() if one not in sent or sent[one] != (top / one).read_bytes()]
        note = home() / "pulled" / run.id
        pulled = set(note.read_text("ascii").split()) if note.exists() else set()
        if changed := [name for name in changed if _mark(name, folder / name) not in pulled]:
            raise InfraError(
                f"Nothing was fetched: these files in {folder} have other content",
                details="\n".join(changed[:20]),
                remedy=f"mlops pull {run.id} --to ANOTHER-FOLDER, or --overwrite to lose them.",
            )
        for name in names:
            path = (folder / name).resolve()  # A link stays a link.
            path.parent.mkdir(parents=True, exist_ok=True)
            if path.is_file():
                Path(staged, name).chmod(path.stat().st_mode)
            Path(staged, name).replace(path)
    note.parent.mkdir(parents=True, exist_ok=True)
    note.write_text("\n".join(_mark(name, folder / name) for name in names), "ascii")
    return [folder / name for name in names]


def _mark(name: str, file: Path) -> str:
    """A digest by which the next pull knows a file that nobody has changed here."""
    with file.open("rb") as content:
        return hashlib.file_digest(content, lambda: hashlib.sha256(name.encode())).hexdigest()


def _sent(session: Session, run: Run) -> dict[str, bytes]:
    """The files as the notebook got them."""
    download = session.tracking.download
    archive = download(json.loads(download(f"{run.artifacts}/mlops.json"))["code"])
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        return {one.name: content.read() for one in files if one.isfile() and (content := files.extractfile(one))}
