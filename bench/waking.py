"""How long a request to a sleeping language model takes, beside the start of its bare engine.

python bench/waking.py        exit 1: the bound is missed

The GPU is the lab's stand-in, and the engine is conda-forge's llama.cpp for CPUs.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from common import at_rest
from conda_image import conda_root
from ml_platforms import write_platform
from ml_site import DOMAIN, ml_platform
from results import publish
from test_ml_language_models import GGUF_COMMIT
from test_ml_sleep import ENGINE, Models
from workbench_site import Member

from local_replica import free_port, process, until
from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout

TRIES = 5
MOST_ADDED = 5
REQUEST = json.dumps({"model": "chat", "prompt": "1, 2, 3,", "max_tokens": 1})


def bare_start() -> float:
    """Returns the seconds from the engine's start on this machine to its first answer."""
    weights = MirrorLayout(default_directory()).huggingface / "lab/chat-gguf" / GGUF_COMMIT / "chat.gguf"
    port = free_port()
    engine = [conda_root(ENGINE) / "bin/llama-server", "--model", weights, "--port", port, "-c", 512, "-np", 1, "-t", 1]
    ask = ["curl", "-sf", "--json", REQUEST, f"http://127.0.0.1:{port}/v1/completions"]
    began = time.monotonic()
    with process(engine, port, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL):
        until(lambda: not subprocess.run(ask, capture_output=True, check=False).returncode)
        return time.monotonic() - began


def wake(ada: Member) -> float:
    """Returns the seconds that a request takes, as curl counts them."""
    curl = f"curl -sf -H @- --cacert $AWS_CA_BUNDLE -o /dev/null -w %{{time_total}} --json '{REQUEST}'"
    header = ada("key", "--header", "chat").stdout.strip()
    return float(ada.shell(f"echo '{header}' | {curl} https://chat-vision.{DOMAIN}/v1/completions"))


def main() -> int:
    bare = []
    woken = []
    with (
        tempfile.TemporaryDirectory() as folder,
        ml_platform(Path(folder), write=lambda lab: write_platform("team_node", lab.config)) as lab,
    ):
        models = Models(Member.logged_in(lab, "bench", "operator", "--team", "vision"), Path(folder))
        models.release("chat", sleep_after="10s")
        for _ in range(TRIES):
            models.until_all_sleep()
            at_rest(5)
            bare.append(bare_start())
            woken.append(wake(models.member))
        models.member("stop", "chat", "--yes")
    added = median(woken) - median(bare)
    lines = [
        f"SmolLM2-135M on llama.cpp for CPUs, on one node with two teams and monitoring. The median of {TRIES} tries.",
        "",
        "| until the first answer | s | range, s |",
        "|---|---|---|",
        f"| the bare engine, from its start | {median(bare):.1f} | {min(bare):.1f} to {max(bare):.1f} |",
        f"| a sleeping endpoint, from the request | {median(woken):.1f} | {min(woken):.1f} to {max(woken):.1f} |",
        "",
        f"A wake adds {added:.1f} s (bound {MOST_ADDED}).",
    ]
    publish("waking", "Waking a language model", lines)
    return int(added > MOST_ADDED)


if __name__ == "__main__":
    sys.exit(main())
