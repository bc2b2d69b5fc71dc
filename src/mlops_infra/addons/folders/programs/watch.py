"""The service of mlops-infra that offers a node's data folders to pods. It needs only Python 3.10.

Pods reach a folder through two links: teams/TEAM/NAME leads to open/ID, and that leads to a read-only mount in views/,
but only while the folder works. A label of the node tells the scheduler and `mlops`.
Only `Look` touches the storage, in a process of its own, so nothing else can hang on it.
Nothing here may ever delete recursively.
"""

import fcntl
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple, TypedDict

WORKS = "ok"


class Folder(TypedDict):
    name: str
    source: str
    group: int
    teams: list[str]


class Settings(TypedDict):
    """The JSON file. `folders` has them by their IDs, and `seconds` is the time limit for a look at one."""

    run: str
    records: str
    metrics: str
    fstab: str
    node: str
    label_prefix: str
    member: int
    stamp: str
    seconds: int
    platform_paths: list[str]
    volumes: str
    folders: dict[str, Folder]


class FolderError(Exception):
    """Its arguments are a state and the evidence."""


class Mount(NamedTuple):
    device: str
    top: Path
    point: Path
    options: str
    kind: str


def output_of(*words: str | Path, fault: str, seconds: int | None = None) -> str:
    """Raises FolderError with the state `fault` if the program fails."""
    try:
        done = subprocess.run(words, capture_output=True, errors="replace", timeout=seconds, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise FolderError(fault, str(error)) from None
    if done.returncode:
        raise FolderError(fault, done.stderr[-300:])
    return done.stdout


def lines_of(file: Path) -> list[str]:
    try:
        return [os.fsdecode(line) for line in file.read_bytes().split(b"\n") if line]
    except FileNotFoundError:
        return []


def write_lines(file: Path, lines: Iterable[str]) -> None:
    new = Path(f"{file}.new")
    new.write_bytes(os.fsencode("".join(f"{line}\n" for line in lines)))
    new.replace(file)


def set_link(link: Path, target: Path) -> None:
    if not link.is_symlink() or link.readlink() != target:
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(target)


def is_visible(path: Path) -> bool:
    """Whether root sees this path. A dead mount raises OSError: without it, its place would look empty."""
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return False
    return True


def unescaped(text: str) -> Path:
    return Path(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), text))


def mounts() -> Iterator[Mount]:
    for line in lines_of(Path("/proc/self/mountinfo")):
        _, _, device, top, point, options, *rest = line.split(" ")
        yield Mount(device, unescaped(top), unescaped(point), options, rest[rest.index("-") + 1])


def mounted_points() -> set[Path]:
    return {mount.point for mount in mounts() if mount.kind != "autofs"}


def points_at_boot(fstab: Path) -> Iterator[Path]:
    for line in lines_of(fstab):
        words = line.split()
        if len(words) >= 3 and not words[0].startswith("#") and "noauto" not in ",".join(words[3:]).split(","):
            yield unescaped(words[1])


def concerned(points: Iterable[Path], root: Path) -> list[Path]:
    """The mount points at, above and inside a folder, the outer ones first. Those of snapshots come and go."""
    near = {point for point in points if point.is_relative_to(root) or root.is_relative_to(point)}
    return sorted(point for point in near if point.name and not {".zfs", ".snapshot"} & set(point.parts))


def wake_automounter(path: Path) -> None:
    with suppress(OSError):
        os.statvfs(path)


def place_of(path: Path, table: list[Mount]) -> Path:
    """The device of a path and its place in that file system, which neither a link nor a bind mount hides."""
    real = Path(os.path.realpath(path))
    around = (mount for mount in reversed(table) if real.is_relative_to(mount.point))
    mount = max(around, key=lambda mount: len(mount.point.parts))
    return Path(f"{mount.device}/{mount.top}", real.relative_to(mount.point))


def unmount(parent: Path, id_: str) -> None:
    """Running pods keep their own mounts. The names come from the parent folder, because a mount may hang."""
    for point in list(parent.iterdir()):
        if point.name.startswith(id_):
            with suppress(FolderError):
                output_of("umount", "-lci", point, fault="unbound", seconds=5)
            with suppress(OSError):
                point.rmdir()


def close_folder(run: Path, id_: str) -> None:
    (run / "open" / id_).unlink(missing_ok=True)
    (run / "state" / f"{id_}.bound").unlink(missing_ok=True)
    unmount(run / "views", id_)


def files_below(folder: Path) -> Iterator[tuple[Path, bool]]:
    """Yields each file, and each folder that cannot be listed, with whether this process may read it."""
    try:
        with os.scandir(folder) as entries:
            for entry in entries:
                if not entry.is_dir(follow_symlinks=False):
                    yield Path(entry), entry.is_symlink() or os.access(entry, os.R_OK)
                elif entry.name != "lost+found":
                    yield from files_below(Path(entry))
    except PermissionError:
        yield folder, False
    except FileNotFoundError:
        return  # Somebody has just removed it.


def rights_of(path: Path) -> str:
    try:
        facts = path.stat()
    except OSError as error:
        return f"{path}: {error.strerror}."
    return f"{path} has the owner {facts.st_uid}:{facts.st_gid} and mode {facts.st_mode & 0o7777:o}."


class Look:
    """One look at one folder, which opens or closes it."""

    def __init__(self, settings: Settings, id_: str) -> None:
        self.settings = settings
        self.id = id_
        self.folder = settings["folders"][id_]
        self.run = Path(settings["run"])

    def verdict(self) -> tuple[str, ...]:
        """Returns the state and the evidence."""
        # Some file systems do not let a waiting process die. These must not pile up.
        with (self.run / "state" / f"{self.id}.lock").open("wb") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return "silent", "An earlier check still waits for it."
            try:
                self.open_folder()
            except FolderError as error:
                close_folder(self.run, self.id)
                return error.args
            except OSError as error:
                close_folder(self.run, self.id)
                return "silent", str(error)
        return WORKS, ""

    def open_folder(self) -> None:
        root = self.find_path() if self.folder["source"].startswith("/") else self.mount_export()
        inner = [point for point in concerned(mounted_points(), root) if root in point.parents]
        parts = [root, *filter(is_visible, inner)]
        link = self.run / "open" / self.id
        bound = self.run / "state" / f"{self.id}.bound"
        if link.is_symlink() and self.identity(parts) == lines_of(bound):
            view = link.readlink()
        else:
            close_folder(self.run, self.id)
            self.refuse_overlaps(parts)
            view = self.bind_view(parts)
            write_lines(bound, self.identity(parts))
        self.refuse_unreadable(root, view)
        set_link(link, view)

    def mount_export(self) -> Path:
        root = self.run / "exports" / self.id
        if root not in mounted_points():
            root.mkdir(exist_ok=True)
            options = "ro,hard,nosuid,nodev,retry=0"
            output_of("mount", "-t", "nfs", "-o", options, self.folder["source"], root, fault="unmounted")
        try:
            os.statvfs(root)  # No cache answers this.
        except OSError as error:
            # A stale mount does not heal, so the next look makes a new one.
            unmount(root.parent, self.id)
            raise FolderError("unmounted", str(error)) from None
        return root

    def find_path(self) -> Path:
        wake_automounter(Path(self.folder["source"]))
        root = Path(os.path.realpath(self.folder["source"]))
        record = Path(self.settings["records"], self.id)
        # This list is from before the check, so that a mount that vanishes meanwhile stays in the record.
        present = concerned(mounted_points(), root)
        earlier = list(map(Path, lines_of(record)))
        automatic = [mount.point for mount in mounts() if mount.kind == "autofs" and root in mount.point.parents]
        expected = concerned([*earlier, *automatic, *points_at_boot(Path(self.settings["fstab"]))], root)
        for point in expected:
            wake_automounter(point)
        # A mount point that was removed cannot look like an empty folder.
        if lacking := sorted(filter(is_visible, set(expected) - mounted_points())):
            raise FolderError("unmounted", " ".join(f"{point} is not mounted." for point in lacking))
        if not is_visible(root) or not root.is_dir():
            raise FolderError("missing", "")
        os.statvfs(root)  # No cache answers this.
        if present != earlier:
            write_lines(record, map(str, present))
        return root

    def identity(self, parts: list[Path]) -> list[str]:
        """It changes when a part of the folder is replaced, and when somebody changes our mounts."""
        ours = [repr(mount) for mount in mounts() if str(mount.point).startswith(f"{self.run}/views/{self.id}")]
        return [*ours, *(f"{part.stat().st_dev} {part.stat().st_ino} {part!r}" for part in parts)]

    def refuse_overlaps(self, parts: list[Path]) -> None:
        table = list(mounts())
        places = [place_of(part, table) for part in parts]
        volumes = Path(self.settings["volumes"])
        # The pattern itself stands for the volumes that are still to come.
        for path in (*map(Path, self.settings["platform_paths"]), volumes / "pvc-*", *volumes.glob("pvc-*")):
            other = place_of(path, table)
            if any(place.is_relative_to(other) or other.is_relative_to(place) for place in places):
                raise FolderError("overlaps", f"That folder is {path}.")

    def bind_view(self, parts: list[Path]) -> Path:
        """A recursive bind would leave the inner mounts writable."""
        view = self.run / "views" / f"{self.id}.{os.urandom(4).hex()}"
        view.mkdir(mode=0o700)
        for part in parts:
            point = view / part.relative_to(parts[0])
            # Each is private before the next goes into it, so that no mount passes between the folder and its view.
            output_of("mount", "--bind", "--make-private", part, point, fault="unbound")
            output_of("mount", "-o", "remount,bind,ro,nosuid,nodev", point, fault="unbound")
        return view

    def refuse_unreadable(self, root: Path, view: Path) -> None:
        """Looks for one file that the user of the pods may read."""
        member = self.settings["member"]
        refused = []
        os.chdir(view.parent)  # Only root may enter the folder above it.
        os.setgroups([self.folder["group"]])
        os.setresgid(member, member, 0)
        os.setresuid(member, member, 0)
        try:
            for path, is_readable in islice(files_below(Path(view.name)), 1000):
                if is_readable:
                    return
                refused.append(root / path.relative_to(view.name))
        finally:
            os.setresuid(0, 0, 0)
            os.setresgid(0, 0, 0)
        if not refused:
            raise FolderError("empty", "")
        raise FolderError("unreadable", " ".join(map(rights_of, sorted({root, refused[0]}))))


class Service:
    def __init__(self, file: str) -> None:
        self.settings: Settings = json.loads(Path(file).read_bytes())
        self.command = [sys.executable, "-IS", __file__, file]
        self.run = Path(self.settings["run"])

    def check_all(self) -> None:
        folders = self.settings["folders"]
        for private in (self.run, Path(self.settings["records"])):
            private.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in ("views", "open", "state", "exports"):
            (self.run / name).mkdir(exist_ok=True)
        self.link_teams(folders)
        self.keep_only(folders)
        names = [folder["name"] for folder in folders.values()]
        with ThreadPoolExecutor(len(folders)) as pool:
            self.report(dict(zip(names, pool.map(self.examine, folders), strict=True)))

    def stop(self) -> None:
        self.link_teams({})
        (self.run / "status").unlink(missing_ok=True)
        Path(self.settings["metrics"]).unlink(missing_ok=True)
        self.keep_only(())
        with suppress(FolderError):
            self.set_labels({})

    def examine(self, id_: str) -> tuple[str, str]:
        """Returns the state of a folder and the evidence, also if its storage hangs."""
        look = subprocess.Popen([*self.command, "look", id_], stdout=subprocess.PIPE, start_new_session=True)
        try:
            state, evidence = json.loads(look.communicate(timeout=self.settings["seconds"])[0])
        except subprocess.TimeoutExpired:
            os.killpg(look.pid, signal.SIGKILL)  # It may never end, so nothing waits for it.
            state = "silent"
            evidence = ""
        except ValueError:
            state = "unchecked"
            evidence = "The check has failed. The journal of the service has the error."
        if state != WORKS:
            (self.run / "open" / id_).unlink(missing_ok=True)
        return state, evidence

    def keep_only(self, ids: Collection[str]) -> None:
        for lock in self.run.glob("state/*.lock"):
            if lock.stem not in ids:
                close_folder(self.run, lock.stem)
                unmount(self.run / "exports", lock.stem)
                lock.unlink()

    def link_teams(self, folders: dict[str, Folder]) -> None:
        # A broken link, not a missing one: containerd creates a missing folder when it restarts a container.
        links = [link for team in self.run.glob("teams/*") for link in team.iterdir() if link.is_symlink()]
        targets = dict.fromkeys(links, Path("/nonexistent/mlops-folder"))
        for id_, folder in folders.items():
            for team in folder["teams"]:
                targets[self.run / "teams" / team / folder["name"]] = self.run / "open" / id_
        for link, target in targets.items():
            set_link(link, target)

    def label_node(self, *words: str) -> str:
        kubectl = ("kubectl", "--kubeconfig=/etc/kubernetes/kubelet.conf", f"--cache-dir={self.run}/kubectl")
        return output_of(*kubectl, "label", "node", self.settings["node"], *words, fault="unlabelled", seconds=10)

    def set_labels(self, states: dict[str, str]) -> None:
        """Removes our other labels. It asks again each minute, because a restore may bring back earlier ones."""
        prefix = self.settings["label_prefix"]
        wanted = [f"{prefix}{name}={state}" for name, state in states.items()]
        note = self.run / "labels"
        if note.exists() and 0 <= time.time() - note.stat().st_mtime < 60 and lines_of(note) == wanted:
            return
        note.unlink(missing_ok=True)
        listed = self.label_node("--list").split()
        names = [label.removeprefix(prefix).partition("=")[0] for label in listed if label.startswith(prefix)]
        changes = [f"{prefix}{name}-" for name in names if name not in states]
        changes += [label for label in wanted if label not in listed]
        if changes:
            self.label_node("--overwrite", *changes)
        write_lines(note, wanted)

    def report(self, verdicts: dict[str, tuple[str, str]]) -> None:
        try:
            self.set_labels({name: state for name, (state, _) in verdicts.items()})
        except FolderError as error:
            working = [name for name, (state, _) in verdicts.items() if state == WORKS]
            verdicts = verdicts | dict.fromkeys(working, (error.args[0], error.args[1]))
        status = []
        samples = []
        for name, (state, evidence) in verdicts.items():
            status.append(f"{self.settings['stamp']} {name} {state} {' '.join(evidence.split())}")
            samples.append(f'data_folder_works{{folder="{name}"}} {int(state == WORKS)}')
        write_lines(self.run / "status", status)
        with suppress(FileNotFoundError):  # Its folder comes with monitoring.
            write_lines(Path(self.settings["metrics"]), samples)


def main(file: str, action: str, id_: str = "") -> None:
    os.umask(0o022)
    service = Service(file)
    if action == "watch":
        while True:
            # A new process each time, so that new settings or a new program need no restart.
            subprocess.run([*service.command, "once"], check=False)
            time.sleep(10)
    elif action == "once":
        service.check_all()
    elif action == "look":
        print(json.dumps(Look(service.settings, id_).verdict()))
    elif action == "stop":
        service.stop()
    else:
        sys.exit(f"There is no action {action}.")


if __name__ == "__main__":
    main(*sys.argv[1:])
