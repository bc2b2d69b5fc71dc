"""tests/passes.json: for each lab and VM test file, the runs in which its tests last passed."""

import json
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RECORD = "tests/passes.json"


def recorded_files(root=ROOT):
    """Returns the paths of the test files that have a place in the record."""
    found = [*root.glob("tests/lab/test_*.py"), *root.glob("tests/vm/test_*.py")]
    return sorted(path.relative_to(root).as_posix() for path in found)


def read_passes(root=ROOT):
    """Returns the runs of each file, the newest last."""
    return json.loads((root / RECORD).read_text())


def last_passes(runs):
    """Returns the last pass of each test of a file, by the test's name."""
    return {name: passed for run in runs for name, passed in run["tests"].items()}


def note_pass(root, file, name, passed, run):
    """Adds a test to `run`, which has the date, the commit, the CPU and the versions that ran."""
    passes = _without_test(read_passes(root), file, name)
    runs = [other for other in passes.get(file, []) if other["tests"]]
    # On a fast machine two runs can start in the same second.
    if not runs or runs[-1]["date"] != run["date"] or runs[-1]["commit"] != run["commit"]:
        runs.append({**run, "tests": {}})
    runs[-1]["versions"] = sorted({*runs[-1]["versions"], *run["versions"]})
    runs[-1]["tests"][name] = passed
    _write(root, {**passes, file: runs})


def forget_pass(root, file, name):
    _write(root, _without_test(read_passes(root), file, name))


def _without_test(passes, file, name):
    for run in list(passes.get(file, [])):
        if run["tests"].pop(name, None) and not run["tests"]:
            passes[file].remove(run)
    return passes


def _write(root, passes):
    present = {file: passes[file] for file in recorded_files(root) if passes.get(file)}
    text = json.dumps(present, indent=2)
    # One line for each test and for the versions keeps the differences of a commit readable.
    text = re.sub(r'\{\s+"fingerprint"[^}]*\}|(?<="versions": )\[[^]]*\]', _on_one_line, text)
    staged = (root / RECORD).with_name(".passes.json")
    staged.write_text(text + "\n")
    staged.replace(root / RECORD)


def _on_one_line(match):
    return json.dumps(json.loads(match[0]))
