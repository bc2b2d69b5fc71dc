"""Lists or runs the lab and VM test files whose last pass is the oldest.

python -m maintenance.oldest            lists them
python -m maintenance.oldest MINUTES    runs them, one after the other
"""

import subprocess
import sys
import time

from passes import ROOT, behind_the_pod_programs, oldest_first, read_passes

_LISTED = 10


def listing(root=ROOT):
    passes, files = read_passes(root), oldest_first(root)
    lines = [f"{len(files) - len(passes.keys() & files)} of {len(files)} lab and VM test files have no recorded pass."]
    lines.append("`make test-oldest` begins with these:")
    for file in files[:_LISTED]:
        last = "{date} at {commit}, in {seconds} s".format(**passes[file]) if file in passes else "no recorded pass"
        lines.append(f"  {file}: {last}")
    if behind := behind_the_pod_programs(root):
        lines.append(f"Before a release, these need a pass with today's pod programs: {' '.join(behind)}")
    return "".join(f"{line}\n" for line in lines)


def run_for(minutes, root=ROOT):
    """Begins no file whose last pass took longer than the time that is left. Returns the files that have failed."""
    passes, failed = read_passes(root), []
    end = time.monotonic() + 60 * minutes
    for file in oldest_first(root):
        expected_seconds = passes[file]["seconds"] if file in passes else 0
        if time.monotonic() + expected_seconds >= end:
            sys.stdout.write(f"No time is left for {file}.\n")
            continue
        # Each file has its own process, because some need bare hosts.
        if subprocess.run([sys.executable, "-m", "pytest", "--no-skips", file], cwd=root, check=False).returncode:
            failed.append(file)
    return failed


def main(arguments):
    if not arguments:
        sys.stdout.write(listing())
        return
    if not arguments[0].isdecimal():
        sys.exit(f"MINUTES={arguments[0]} is no number of minutes: make test-oldest MINUTES=60")
    if failed := run_for(int(arguments[0])):
        sys.exit(f"These files have failed: {' '.join(failed)}")


if __name__ == "__main__":
    main(sys.argv[1:])
