"""The view of a run's snapshots that MLflow's server shows as `outputs`."""

import gzip
import hashlib

import pytest
from botocore.exceptions import ClientError

from mlflow_programs import RUN, MemoryS3
from mlops_infra.addons.ml.programs.server import outputs_tree, outputs_view
from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.pod.shipping import Programs
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, Entry, Piece, Snapshot, Stored, own_name, stored_name
from shipped import mounted

EMPTY = Entry(FILE, 0o644, 0)


class Run:
    def __init__(self):
        self.s3 = MemoryS3()
        self.view = outputs_view.View(Bucket("s3://mlflow", lambda: self.s3))

    def save(self, name, files, artifacts=RUN):
        """Each file is a list of pieces, and each piece lies in a pack of its own, behind another byte."""
        entries, packs = {}, {}
        for path, parts in files.items():
            pieces = [Piece(hashlib.sha256(part).hexdigest(), 1, len(part)) for part in parts]
            for piece, part in zip(pieces, parts, strict=True):
                self.s3.objects[f"{artifacts}/snapshots/packs-{name.partition('-')[0]}/{piece.pack}"] = b"-" + part
                packs[piece.pack] = piece.size + 1
            entries[f"outputs/{path}"] = EMPTY._replace(pieces=tuple(pieces))
        self.s3.objects[f"{artifacts}/snapshots/{name}.json.gz"] = Snapshot(
            entries, packs, outputs="outputs"
        ).to_bytes()

    def listed(self, path, real=None, artifacts=RUN):
        return self.view.additions(outputs_view.place_of(f"{artifacts}/{path}"), real or {})

    def read(self, path, wanted=None):
        place = outputs_view.place_of(f"{RUN}/{path}")
        content = outputs_view.Content(place, self.view.find(place))
        return b"".join(self.view.chunks(content, wanted or range(content.size)))


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr(outputs_view, "_PROGRAMS", mounted(Programs(outputs_tree.__name__), tmp_path))
    return Run()


def paths_of(*files, **links):
    """All files of a tree with these files and links. In the name of a link `_` stands for a slash."""
    entries = {name.replace("_", "/"): Entry(LINK, 0o777, 0, target=target) for name, target in links.items()}
    entries |= {name.rstrip("/"): EMPTY._replace(kind=FOLDER if name.endswith("/") else FILE) for name in files}

    def walk(folder):
        for name, node in folder.items():
            yield from (f"{name}/{path}" for path in walk(node)) if isinstance(node, dict) else [name]

    return set(walk(outputs_tree.tree_of({path: Stored(0, entry) for path, entry in entries.items()})))


@pytest.mark.parametrize("path", [None, "", "1", "1/code/x", f"{RUN}/logs", f"{RUN}/outputs2", f"{RUN}/a/outputs"])
def test_other_paths_are_no_business_of_the_view(path):
    assert outputs_view.place_of(path) is None


def test_the_last_generation_of_each_rank_is_shown(run):
    run.save("0-9", {"old": [b"old"]})
    run.save("0-10", {"a/b": [b"first"], "same": [b"zero"]})
    run.save("1-0", {"same": [b"one"]})
    assert run.listed("outputs/") == {"a": None, "same": 4, "rank-1": None}
    assert (run.read("outputs/a/b"), run.read("outputs/rank-1/same")) == (b"first", b"one")
    assert run.listed("outputs/a/b") == run.listed("outputs/a/b/c") == {}


def test_the_top_folder_has_outputs_if_there_is_something(run):
    run.save("0-0", {})
    assert run.listed("", {"snapshots": None}) == {}
    run.save("0-0", {"a": []})
    assert run.listed("", {"snapshots": None}) == {"outputs": None}
    run.s3.failing.add(f"{RUN}/snapshots/")
    assert run.listed("", {"model": None}) == run.listed("", {"snapshots": None, "outputs": None}) == {}
    with pytest.raises(ClientError):
        run.listed("", {"snapshots": None})


def test_real_objects_win(run):
    run.save("0-0", {"a/b": [b"1"], "c": [b"2"]})
    run.s3.objects[f"{RUN}/outputs/a"] = b"real"
    assert run.listed("outputs", {"a": 4}) == {"c": 1}
    assert run.listed("outputs/a") == {}


def test_every_range_of_a_file_in_several_packs(run):
    run.save("0-0", {"a": [b"012", b"", b"3", b"456"]})
    for start in range(7):
        for end in range(start + 1, 8):
            assert run.read("outputs/a", range(start, end)) == b"0123456"[start:end]


def test_a_short_pack_is_an_error(run):
    run.save("0-0", {"a": [b"012"]})
    run.s3.objects[f"{RUN}/snapshots/packs-0/{hashlib.sha256(b'012').hexdigest()}"] = b"-0"
    with pytest.raises(OSError, match="does not have the bytes 1 to 3"):
        run.read("outputs/a")


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        *((header, None) for header in ("", "bytes=-", "bytes=0-1,3-4", "bytes=5-2")),
        ("bytes=2-4", range(2, 5)),
        ("bytes=2-", range(2, 10)),
        ("bytes=2-99", range(2, 10)),
        ("bytes=-99", range(10)),
        ("bytes=-3", range(7, 10)),
        ("bytes=10-", range(0)),
    ],
)
def test_ranges(header, expected):
    assert outputs_view.asked_range(header, 10) == expected


def test_lists_are_read_once_and_forgotten_when_the_cache_is_full(run, monkeypatch):
    monkeypatch.setattr(outputs_view, "_CACHE_SIZE", outputs_view._LEAST_WEIGHT)
    other = f"workspaces/vision/{RUN}"
    run.save("0-0", {"a": []})
    run.save("0-0", {"b": []}, other)
    assert run.listed("outputs") == run.listed("outputs") == {"a": 0} and len(run.s3.reads) == 1
    assert run.listed("outputs", artifacts=other) == {"b": 0}
    assert run.listed("outputs") == {"a": 0} and len(run.s3.reads) == 3


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (lambda: b"no list", "damaged"),
        (lambda: gzip.compress(b'{"format": 2}'), "format 2"),
        (lambda: gzip.compress(b"[" * 100_000), "damaged"),
        (lambda: Snapshot({"a": EMPTY}, outputs=None).to_bytes(), "damaged"),
        (lambda: Snapshot({"a/" * 200_000 + "a": EMPTY}).to_bytes(), "too many files|damaged"),
    ],
)
def test_a_bad_list_is_an_error_of_its_folder_only(run, content, reason):
    run.s3.objects |= {f"{RUN}/snapshots/0-0.json.gz": content(), f"{RUN}/outputs/real": b""}
    with pytest.raises(outputs_view.UnreadableError, match=reason):
        run.listed("outputs")
    assert run.listed("", {"snapshots": None}) == {"outputs": None}
    assert run.listed("outputs/real") == {} and len(run.s3.reads) == 1


def test_names_are_escaped_as_the_client_expects():
    name = "".join(map(chr, range(1, 127))) + "ü"
    assert outputs_tree.escaped(name) == stored_name(name) and own_name(stored_name(name)) == name
    assert outputs_tree.escaped("\x7f\udcff\ud800") == "~7F~FF?"


def test_links_read_as_their_targets():
    found = paths_of("run/7/w", last="run/7", best="last/w", run_again="../last/../7/./w")
    assert found == {"run/7/w", "last/w", "best", "run/again"}


def test_other_links_are_not_shown():
    links = {
        "absolute": "/d/f",
        "out": "../d/f",
        "missing": "x",
        "me": "me",
        "d_up": "..",
        "d_here": ".",
        "in": "d/f/x",
    }
    assert paths_of("d/f", **links) == {"d/f"}
    assert paths_of("a/f", "b/g", a_b="../b", b_a="../a") == {"a/f", "b/g", "a/b/g"}


def test_links_that_multiply_the_paths_are_not_shown(monkeypatch):
    monkeypatch.setattr(outputs_tree, "_MOST_PATHS", 1000)
    links = {f"{level}_{name}": f"../{level + 1}" for level in range(40) for name in "ab"}
    assert paths_of("40/f", **links) == {"40/f"}
