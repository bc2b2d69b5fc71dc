"""The program's container: the shell script that it runs, and the agent's side of the files through which they talk."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path, PurePath
from threading import Event, Thread
from typing import Literal

from mlops_infra.common.files import write_atomically
from mlops_infra.pod.common.load_queries import CGROUP, END_OF_ANSWER, shell_functions
from mlops_infra.pod.common.masking import masked
from mlops_infra.pod.common.open_files import END_OF_LISTING, LISTING, Access, accesses_in

GAVE_UP = 75
"""The exit code of the script if it has found no agent."""
GPU_QUERY = (
    "nvidia-smi --query-gpu=driver_version,compute_cap,name --format=csv,noheader 2>&1"
    " || nvidia-smi --query-gpu=driver_version,name --format=csv,noheader 2>&1"
)
"""A shell command that describes the GPUs. Old drivers do not know `compute_cap`."""


def shell_script(control: PurePath, driver: PurePath, cgroup: PurePath = CGROUP) -> str:
    """Returns the script that runs its arguments when the agent has prepared all, in any image with a shell.

    SIGTERM goes to the program, and then to what it leaves behind, such as the Python of a shell script. Before each
    signal the processes are paused, so that the agent can see which files they have open.
    The pipe `alive` has the agent's requests. When the agent dies the script ends too, and does not hold the GPUs.
    """
    folder = control.as_posix()
    return f"""\
trap 'exit 143' TERM
echo "$({GPU_QUERY})" >{driver.as_posix()}
tenths=6000
until [ -p {folder}/alive ]; do [ $((tenths -= 1)) -gt 0 ] || exit {GAVE_UP}; sleep 0.1; done
exec 3<>{folder}/alive 4<{folder}/alive 3>&-
read -r line <&4
[ -e {folder}/start ] || exit {GAVE_UP}
. {folder}/start
list_open_files() {{
  [ $$ = 1 ] && processes='[0-9]*' || processes=$(cat /proc/$$/task/$$/children)
  (cd /proc; {LISTING}) >{folder}/open
}}
{shell_functions(control, cgroup)}
{{
  while read -r line <&4; do
    case $line in
      list) list_open_files ;;
      cgroup) query_cgroup ;;
      gpus) query_gpus ;;
      *) if [ $$ = 1 ]; then kill -KILL -1; else kill -TERM $$; fi ;;
    esac
  done 2>/dev/null
  while kill -TERM $$; do sleep 1; done
}} &
watchdog=$!
exec >{folder}/output 2>&1 4<&-
trap 'true >{folder}/stopped' TERM
"$@" &
program=$!
tenths=$((MLOPS_GRACE_SECONDS * 10)) others=$program
[ $$ != 1 ] || others=-1
[ -e {folder}/stopped ] || wait $program; code=$?
{{ kill -KILL $watchdog; wait $watchdog; end_query; }} 2>/dev/null
send() {{
  kill -0 $2 || return
  kill -STOP $others
  list_open_files
  true >{folder}/paused
  paused=0
  while [ -e {folder}/paused ] && [ $((paused += 1)) -lt 100 ]; do sleep 0.1; done
  kill -$1 $2
  kill -CONT $others
}}
if [ -e {folder}/stopped ]; then
  for whom in $program $others; do
    send TERM $whom
    while kill -0 $whom && [ $((tenths -= 1)) -gt 0 ]; do sleep 0.1; done
  done
  send KILL $others; wait $program; code=$?
fi 2>/dev/null
echo $code >{folder}/exit
query_cgroup last-cgroup 2>/dev/null
exit $code
"""


class Program:
    """The program as the agent sees it, through the files in `control`."""

    def __init__(self, control: Path) -> None:
        self.started, self.ended = Event(), Event()
        self._control = control
        control.mkdir()
        # The script must not find the pipe before it has its writer.
        os.mkfifo(control / "next")
        self._alive = os.open(control / "next", os.O_RDWR | os.O_NONBLOCK)
        (control / "next").rename(control / "alive")

    def start(
        self,
        script: str,
        show: Callable[[bytes], None],
        secrets: Collection[bytes] = (),
        *,
        is_interactive: bool = False,
    ) -> None:
        """Lets the program start after this script. `show` gets its output, without the secrets."""

        def copy_output() -> None:
            with (self._control / "output").open("rb", buffering=0) as pipe:
                self.started.set()
                for text in masked(iter(lambda: pipe.read(2**16), b""), secrets, is_interactive=is_interactive):
                    show(text)
            self.ended.set()

        os.mkfifo(self._control / "output")
        Thread(target=copy_output, daemon=True).start()
        self._release(script)

    def skip(self, code: int) -> None:
        """Lets the container end with this code, unless the program was started."""
        if not (self._control / "start").exists():
            self._release(f"exit {code}")

    @property
    def exit_code(self) -> int:
        with suppress(OSError, ValueError):
            return int((self._control / "exit").read_text("ascii"))
        return 128 + signal.SIGKILL

    @property
    def was_stopped(self) -> bool:
        return (self._control / "stopped").exists()

    @property
    def is_paused(self) -> bool:
        """Whether the program is about to get a signal. It gets it after `resume`."""
        return (self._control / "paused").exists()

    def resume(self) -> None:
        (self._control / "paused").unlink(missing_ok=True)

    def accesses(self) -> dict[int, Access]:
        """Returns by inode how the program has opened its files, as far as the script tells within two seconds."""
        file = self._control / "open"
        listing = ""
        deadline = time.monotonic()
        # After SIGTERM the script takes no requests, and lists the files before each signal.
        if self.started.is_set() and not self.was_stopped:
            deadline += 2
            file.unlink(missing_ok=True)
            self._request("list")
        while True:
            with suppress(OSError):
                listing = file.read_text("latin-1")
            if listing.splitlines()[-1:] == [END_OF_LISTING] or time.monotonic() >= deadline or self.ended.wait(0.02):
                return accesses_in(listing)

    def query(self, what: Literal["cgroup", "gpus"], seconds: float = 10) -> str:
        """Returns the output of a query in `load_queries`, or nothing if it is not complete in time."""
        file = self._control / what
        file.unlink(missing_ok=True)
        self._request(what)
        deadline = time.monotonic() + seconds
        while not self.ended.wait(0.05) and time.monotonic() < deadline:
            with suppress(OSError):
                answer = file.read_text("latin-1")
                if answer.splitlines()[-1:] == [END_OF_ANSWER]:
                    return answer
        return ""

    def last_cgroup(self) -> str:
        """Returns the answer to the query `cgroup` at the program's end, or nothing if its container was killed."""
        with suppress(OSError):
            return (self._control / "last-cgroup").read_text("latin-1")
        return ""

    def kill(self) -> None:
        """Ends all of its processes at once, without the chance to write a checkpoint."""
        self._request("kill")

    def _request(self, word: str) -> None:
        with suppress(BlockingIOError):
            os.write(self._alive, f"{word}\n".encode())

    def _release(self, script: str) -> None:
        write_atomically(self._control / "start", script.encode())
        os.write(self._alive, b"\n")
