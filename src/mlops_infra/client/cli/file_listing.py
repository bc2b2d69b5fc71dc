"""What `mlops pull --list` prints."""

from __future__ import annotations

from dataclasses import asdict

from mlops_infra.client.cli.screen import Screen, table_text
from mlops_infra.client.runs.saved_files import Listing
from mlops_infra.common.sizes import size_text


def show_listing(screen: Screen, id_: str, listing: Listing) -> None:
    files: list[tuple[str, ...]] = [("SIZE", "PATH")]
    files += ((size_text(file.size), file.path) for file in listing.files)
    snapshots: list[tuple[str, ...]] = [("SNAPSHOT", "FILES", "SIZE", "NOTE")]
    for snapshot in listing.snapshots:
        notes = []
        if snapshot.name == listing.snapshot:
            notes.append("listed above")
        if not snapshot.is_whole:
            notes.append("lacks some nodes, and cannot be resumed")
        if snapshot.is_late:
            notes.append("from a node that returned after the restart; cannot be resumed")
        snapshots.append((snapshot.name, str(snapshot.files), size_text(snapshot.size), "; ".join(notes)))
    parts = [table_text(rows) for rows in (files, snapshots) if len(rows) > 1]
    screen.answer(asdict(listing), "\n\n".join(parts) or f"{id_} has saved no files.")
    for notice in listing.notices:
        screen.say(notice)
