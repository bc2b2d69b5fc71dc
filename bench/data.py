"""`mlops run --data` with 2 GiB in 20,000 files: the first copy beside rclone's, and the start of a second run.

python bench/data.py        exit 1: a bound is missed
"""

from __future__ import annotations

import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from ml_site import HOSTS, ml_platform
from results import publish
from workbench_site import Member

from mlops_infra.model.releases.addons import addon_images
from mlops_infra.model.sections.versions import Versions

FILES, CACHE = 20_000, "/var/lib/mlops-infra/cache/apps"
DATA, REMOTE = "--data=s3://datasets/bench:/data", ":s3,provider=Other,env_auth:datasets/bench"
FILL = f"""
    import os, pathlib
    for number in range({FILES}):
        (folder := pathlib.Path(f"/cache/copy/class-{{number % 100}}")).mkdir(parents=True, exist_ok=True)
        (folder / f"{{number}}.jpg").write_bytes(os.urandom({-(-(2**31) // FILES)}))
"""


def main() -> int:
    settings = {
        "workbench": {"enabled": True},
        "monitoring": {"enabled": False},
        "ml": {"registry": False, "queue": False},
    }
    with (
        tempfile.TemporaryDirectory() as folder,
        ml_platform(Path(folder), hosts={"workers": HOSTS["workers"][:1]}, **settings) as lab,
    ):
        lab("--lab", "mirror", "build", "--with", "ml-backup", timeout=3000)
        ada = Member.logged_in(lab, "bench")
        image = f"--image={addon_images('ml', Versions())['rclone']}"

        def seconds(*options: str, script: str = ":") -> float:
            """From Enter until the script has ended."""
            began = time.time()
            said = ada("run", *options, "sh", "-ec", f"{script}; : >/tmp/end; stat -c %y /tmp/end", timeout=1800).stdout
            return datetime.fromisoformat(said.splitlines()[-1].replace(" +", "+")).timestamp() - began

        def rclone(words: str) -> float:
            return seconds(image, script=f"rclone -q --s3-endpoint $AWS_ENDPOINT_URL --s3-no-check-bucket {words}")

        def empty_cache() -> None:
            lab.on("worker-1", f"rm -rf {CACHE}/copy {CACHE}/data; sync")

        ada.write("fill.py", FILL)
        ada("run", "python", "fill.py")
        rclone(f"copy --transfers 16 --s3-no-head /cache/copy {REMOTE}")
        empty_cache()
        first = seconds(DATA)
        plain, cached = map(median, zip(*((seconds(), seconds(DATA)) for _ in range(5)), strict=True))
        empty_cache()
        theirs = rclone(f"copy --transfers 8 --fast-list --use-server-modtime {REMOTE} /cache/copy")
    ratio = (theirs - plain) / (first - plain)
    lines = [
        "One worker with Garage. Each time is that of a whole run, less that of a run without data.",
        "",
        f"- the first run copies in {first - plain:.0f} s, and rclone with as many connections (8) in "
        f"{theirs - plain:.0f} s: {ratio:.2f} of rclone's speed (bound 0.8; once each)",
        f"- a second run starts {cached - plain:.1f} s later than one without data (bound 3; medians of 5, in turns)",
    ]
    publish("data", "A data set of 2 GiB in 20,000 files", lines)
    return int(ratio < 0.8 or cached - plain > 3)


if __name__ == "__main__":
    sys.exit(main())
