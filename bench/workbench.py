"""The command `mlops`: the time to a program's first line, 200 runs at once, and what the gateway adds to a request.

python bench/workbench.py        exit 1: a bound is missed

`mlops run` and the way with an image both run a program that only prints a line. The image has its other layers.
"""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from functools import partial
from pathlib import Path
from statistics import median

import common  # noqa: F401 - it puts the tests' helpers on the path
from earlier_release import earlier_release
from ml_site import DOMAIN, ml_platform, program_on_path
from platform_lab import wait_for
from results import Part, measured, publish
from workbench_site import Member

RELEASE = "0561805f"
"""The last one whose example builds an image."""
SERVER = """
    async def app(scope, receive, send):
        await receive()
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
        await send({"type": "http.response.body", "body": b"{}"})
"""


def seconds(ada: Member, command: str, times: int) -> float:
    """The median time of a command, without that of entering the lab's network."""
    script = f"set -e; TIMEFORMAT=%R; for _ in $(seq {times}); do time {command} >/dev/null; done"
    return median(map(float, ada.run("bash", "-c", script, timeout=1500).stderr.split()))


def first_line(ada: Member) -> Part:
    """Both ways run the same edited program, with the packages of the release's example."""
    example = earlier_release(RELEASE, ada.lab, ada.home.with_name("source")).example
    shutil.copy(example / "requirements.txt", ada.folder)
    ada.mirror()
    ada("run", "--nodes", "3", "true")

    def with_image(start: str) -> str:
        steps = f". ./lab.sh; {start}; ./pipeline.py build; in_lab ./pipeline.py push; in_lab ./pipeline.py train"
        return subprocess.check_output(["bash", "-ec", steps], cwd=example, env=program_on_path(ada.lab), text=True)

    # `mlops` is timed until the line is on the screen; the image's Job only until it has printed it.
    stamp = "| while read -r _; do date +at=%s.%N; done"
    ways = {
        "local": lambda start: ada.shell(f"{start}; python train.py {stamp}"),
        "mlops": lambda start: ada.shell(f"{start}; mlops run python train.py {stamp}"),
        "image": with_image,
    }
    times: dict[str, list[float]] = {name: [] for name in ways}
    for edit in range(6):
        for folder in (example, ada.folder):
            (folder / "train.py").write_text(f"import time\nprint(f'version {edit} at={{time.time()}}')\n")
        for name, way in ways.items():
            time.sleep(3)
            began, *_, shown = (float(word[3:]) for word in way("date +at=%s.%N").split() if word.startswith("at="))
            times[name].append(shown - began)
    local, own, image = (median(one[1:]) for one in times.values())
    lines = [
        f"- from Enter to the first line after an edit, with cached packages: {own:.1f} s; locally {local:.2f} s "
        "(bound: 5 s more; medians of 5, in turns)",
        f"- build, push and Job of version 0.2's example: {image:.1f} s; `mlops run` takes {own / image:.2f} of that "
        "(bound 0.3)",
    ]
    return lines, own - local <= 5 and own <= 0.3 * image


def commands(ada: Member) -> Part:
    help_, ps = seconds(ada, "mlops --help", 11), seconds(ada, "mlops ps", 11)
    line = f"- `mlops --help`: {help_:.2f} s (bound 0.3); `mlops ps`: {ps:.2f} s (bound 1); medians of 11"
    return [line], help_ < 0.3 and ps < 1


def gateway(ada: Member) -> Part:
    """A second Ingress leads to the same program, past its gateway."""
    ada.write("requirements.txt", "uvicorn\n")
    ada.write("server.py", SERVER)
    ada.mirror()
    ada("serve", "--name=shop", "--port=8000", "--replicas=1", "--", "uvicorn", "server:app", "--host=0.0.0.0")
    ada.lab.kubectl("-n apps expose deployment serve-shop --name direct --port 8000")
    ada.lab.kubectl(f"-n apps create ingress direct --class nginx --rule 'chat.{DOMAIN}/*=direct:8000,tls'")
    wait_for(lambda: ada.call("chat", key="")[0] == 200)
    client = shlex.join([sys.executable, str(Path(__file__).with_name("ml_requests.py"))])
    through, past = json.loads(ada.shell(f"KEY=$(mlops key shop) {client} endpoints shop chat")).values()
    ada.lab.kubectl("-n apps delete ingress,service direct")
    ada("stop", "shop", "--yes")
    line = f"- key check and metrics add {through - past:.2f} ms to a request of {past:.2f} ms through the ingress"
    return [f"{line} (bound 2; medians of 1000, open connections)"], through - past <= 2


def many_runs(ada: Member) -> Part:
    ada.write("requirements.txt", "")
    began, times = time.monotonic(), []
    ids = ada.shell("seq 200 | xargs -P 20 -n 1 mlops run --detach echo", timeout=1500).split()
    waiting = len(ada.json("ps")["runs"])
    while ada.json("ps")["runs"] and time.monotonic() - began < 1800:
        times.append(seconds(ada, "mlops ps", 1))
        time.sleep(10)
    took, at_rest = time.monotonic() - began, seconds(ada, "mlops ps --all", 5)
    states = Counter(one["state"] for one in ada.json("ps", "--all")["runs"] if one["id"] in ids)
    lines = [
        f"- of 200 runs, submitted by 20 clients at once, {states['finished']} have finished after {took:.0f} s",
        f"- `mlops ps` while the last {waiting} of them share the cores with it: {median(times):.1f} s in the median, "
        f"at most {max(times):.1f} s; with all 200 afterwards {at_rest:.1f} s (bound 2)",
    ]
    return lines, states["finished"] == 200 and max(times) < 2


def sweep(ada: Member) -> Part:
    ada.write("requirements.txt", "")
    loop = seconds(ada, "(seq 50 | xargs -P 4 -n 1 mlops run --cpus 0.1 echo 2>/dev/null)", 1)
    swept = seconds(ada, "(mlops run --each n=1..50 --at-most 4 --cpus 0.1 echo {n} 2>/dev/null)", 1)
    line = f"- 50 short runs, four at a time: {swept:.0f} s as a sweep, and {loop:.0f} s with `xargs mlops run`"
    return [f"{line}: {swept / loop:.2f}× (bound 0.7; once each)"], swept <= 0.7 * loop


def main() -> int:
    settings = {"workbench": {"enabled": True}, "monitoring": {"enabled": False}}
    with tempfile.TemporaryDirectory() as folder, ml_platform(Path(folder), **settings) as lab:
        ada = Member.logged_in(lab, "bench")
        lines, missed = measured(
            {one.__name__: partial(one, ada) for one in (first_line, commands, gateway, sweep, many_runs)}
        )
    publish(
        "workbench",
        "The command mlops",
        ["Five lab hosts, three of them workers, and the client on the same cores.", "", *lines],
    )
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
