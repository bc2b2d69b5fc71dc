"""The script of the program's container with real shells. It is not process 1 here, so it signals only the program."""

import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from mlops_infra.pod.common.load_queries import Counters, counters_in, gpus_in
from mlops_infra.pod.common.open_files import Access
from mlops_infra.pod.common.program import GAVE_UP, Program, shell_script
from mlops_infra.pod.contract.load import GpuLoad

DYING_AGENT = """
import pathlib, sys
from mlops_infra.pod.common.program import Program
program = Program(pathlib.Path(sys.argv[1]))
if sys.argv[2] == "after the start":
    program.start("", lambda _: None)
    program.started.wait()
"""


@pytest.fixture(params=["sh", "bash"])
def container(request, tmp_path):
    started = []

    def start(*command):
        script = shell_script(tmp_path / "control", tmp_path / "driver", tmp_path / "cgroup")
        env = os.environ | {"MLOPS_GRACE_SECONDS": "5", "PATH": f"{tmp_path}/bin:{os.environ['PATH']}"}
        words = [shutil.which(request.param), "-c", script, "sh", *command]
        started.append(subprocess.Popen(words, env=env, start_new_session=True))
        return started[-1]

    yield start
    for process in started:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def test_the_output_and_the_exit_code_arrive(container, tmp_path):
    shell, output = container("sh", "-c", "echo $NAME; exit 7"), []
    (program := Program(tmp_path / "control")).start("export NAME=set", output.append)
    assert program.ended.wait(30) and (output, program.exit_code, shell.wait()) == ([b"set\n"], 7, 7)


@pytest.mark.parametrize("code", [0, 3])
def test_a_program_that_is_not_needed_ends_with_the_agents_code(container, tmp_path, code):
    shell = container("sleep", "600")
    Program(tmp_path / "control").skip(code)
    assert shell.wait(30) == code


@pytest.mark.parametrize("moment", ["before the start", "after the start"])
def test_the_container_ends_when_the_agent_dies(container, tmp_path, moment):
    shell = container("sleep", "600")
    subprocess.run([sys.executable, "-c", DYING_AGENT, tmp_path / "control", moment], check=True)
    while shell.poll() is None:
        (tmp_path / "control/paused").unlink(missing_ok=True)  # Spares the test the wait for the dead agent.
        time.sleep(0.05)
    assert shell.returncode in (GAVE_UP, 143)


def test_the_program_is_paused_before_it_gets_the_signal(container, tmp_path):
    shell, output = container("sh", "-c", "trap 'echo got it; exit 0' TERM; echo on; while :; do sleep 0.1; done"), []
    (program := Program(tmp_path / "control")).start("", output.append)
    while not output:
        time.sleep(0.05)
    shell.terminate()
    while not program.is_paused:
        time.sleep(0.05)
    time.sleep(0.3)
    assert output == [b"on\n"]
    program.resume()
    assert program.ended.wait(30) and output[1:] == [b"got it\n"] and program.was_stopped and shell.wait() == 0


OPENS_FILES = """
import mmap, os, sys, time
os.chdir(sys.argv[1])
files = [open(mode, mode) for mode in ("w", "w+", "a")]
with open("mapped", "w+b") as file:
    file.truncate(9)
    mapped = mmap.mmap(file.fileno(), 0)
print("on", flush=True)
time.sleep(600)
"""


def test_the_agent_learns_how_files_are_open(container, tmp_path):
    shell, output = container(sys.executable, "-c", OPENS_FILES, tmp_path), []
    (program := Program(tmp_path / "control")).start("", output.append)
    while not output:
        time.sleep(0.05)
    program.kill()
    while not program.is_paused:
        time.sleep(0.05)
    found = [program.accesses().get((tmp_path / name).stat().st_ino) for name in ("w", "w+", "a", "mapped")]
    assert found == [None, Access.UPDATING, Access.APPENDING, Access.MAPPED]
    program.resume()
    assert program.ended.wait(30) and shell.wait()


V2 = {
    "cpu.stat": "usage_usec 2500000\nuser_usec 1\n",
    "memory.current": "1000\n",
    "memory.peak": "1200\n",
    "memory.stat": "anon 5\ninactive_file 200\nactive_file 100\n",
}
V1 = {
    "cpuacct/cpuacct.usage": "2500000000\n",
    "memory/memory.usage_in_bytes": "1000\n",
    "memory/memory.max_usage_in_bytes": "1200\n",
    "memory/memory.stat": "inactive_file 1\ntotal_inactive_file 200\ntotal_active_file 100\n",
}


@pytest.fixture
def measured(container, tmp_path, write):
    """Starts a program that ends when the file `end` exists, with this script as nvidia-smi for its load."""

    def start(smi):
        folder = write({"nvidia-smi": f"#!/bin/sh\ncase $1 in *uuid*) {smi};; esac\n"}, "bin")
        (folder / "nvidia-smi").chmod(0o755)
        shell = container("sh", "-c", f"until [ -e {tmp_path}/end ]; do sleep 0.05; done")
        output = []
        program = Program(tmp_path / "control")
        program.start("", output.append)
        program.started.wait()
        return shell, program, output

    return start


@pytest.mark.parametrize(("files", "expected"), [(V2, (2.5, 700, 1200)), (V1, (2.5, 700, 1200)), ({}, ())])
def test_the_agent_learns_the_load_and_the_log_does_not(measured, tmp_path, write, files, expected):
    write(files, "cgroup")
    shell, program, output = measured("echo noise >&2; echo 'GPU-a, 80, 1, 2'; echo 'GPU-b, [N/A], [N/A], [N/A]'")
    for _ in range(2):
        assert counters_in(program.query("cgroup")) == Counters(*expected)
        gpus = gpus_in(program.query("gpus"), 2)
        assert gpus == (GpuLoad("GPU-a", 0.8, 2**20, 2**21), GpuLoad("GPU-b", None, None, None))
    (tmp_path / "end").touch()
    assert program.ended.wait(30) and not output and shell.wait() == 0


@pytest.mark.parametrize("smi", ["echo 'GPU-a, 0, 0, 2'; exit 15", "echo No devices were found", "missing-program"])
def test_a_failed_nvidia_smi_has_measured_nothing(measured, smi):
    _, program, output = measured(smi)
    answer = program.query("gpus")
    assert answer and not gpus_in(answer, 1) and not output


@pytest.mark.parametrize("ending", ["by itself", "by SIGTERM"])
def test_a_hanging_nvidia_smi_holds_nothing_up_and_has_no_successor(measured, tmp_path, ending):
    shell, program, _ = measured(f"echo $$ >>{tmp_path}/calls; trap '' TERM; exec sleep 600")
    while not (tmp_path / "calls").exists():
        assert not program.query("gpus", 0.3)
    assert not program.query("gpus", 0.2) and program.query("cgroup")
    program.accesses()
    assert (tmp_path / "control/open").read_text().endswith("end\n")
    (pid,) = (tmp_path / "calls").read_text().split()
    if ending == "by itself":
        (tmp_path / "end").touch()
    else:
        shell.terminate()
    while not program.ended.wait(0.05):
        program.resume()
    with suppress(FileNotFoundError, ProcessLookupError):
        while "zombie" not in Path(f"/proc/{pid}/status").read_text():
            time.sleep(0.05)
