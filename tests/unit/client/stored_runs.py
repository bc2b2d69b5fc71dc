"""Puts snapshots into a stand-in store without a pod."""

from io import BytesIO

from mlops_infra.pod.snapshots.generations import LAST_ROUND, copies_mark, generation_of, list_name
from mlops_infra.pod.snapshots.packs import Packer
from mlops_infra.pod.snapshots.snapshot import FILE, LINK, Entry, Snapshot


def commit(store, artifacts, files, round_=LAST_ROUND, *, rank=0, copies=1):
    """Stores files of `outputs/`, and returns the snapshot's name. A text in place of bytes is a link's target."""
    folder = f"{artifacts}/snapshots"
    packer = Packer(lambda digest, content: store.upload(f"{folder}/packs-{rank}/{digest}", content))
    entries = {}
    for name, content in files.items():
        if isinstance(content, str):
            entries[f"outputs/{name}"] = Entry(LINK, 0o777, 0, target=content)
        else:
            packer.add(f"outputs/{name}", BytesIO(content), len(content))
    packer.flush()
    entries |= {path: Entry(FILE, 0o644, 0, pieces) for path, pieces in packer.pieces.items()}
    second = min(round_, 59)
    snapshot = Snapshot(entries, packer.sizes, outputs="outputs", time=float(second), is_last=round_ == LAST_ROUND)
    if copies > 1:
        store[f"{folder}/{copies_mark(copies)}"] = b""
    store[f"{folder}/{list_name(rank, generation_of(1, round_))}"] = snapshot.to_bytes()
    return f"19700101-0000{second:02}"
