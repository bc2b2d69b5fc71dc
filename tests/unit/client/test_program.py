"""The script of the program's container with real shells. It is not process 1 here, so it signals only the program."""

import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress

import pytest

from mlops_infra.pod.common.open_files import Access
from mlops_infra.pod.common.program import Program, shell_script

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
        script = shell_script(tmp_path / "control", tmp_path / "driver")
        env = os.environ | {"MLOPS_GRACE_SECONDS": "5"}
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
    assert shell.returncode in (Program.GAVE_UP, 143)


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
