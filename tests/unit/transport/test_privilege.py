"""How a command line becomes root's, and what refusals mean."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Literal

import pytest

from mlops_infra.core import Secret
from mlops_infra.transport import Reply, Target
from mlops_infra.transport.errors import MissingTool, NoSpace, SudoDenied, TransportError, explain
from mlops_infra.transport.privilege import denial, root_method_of, wrap

SLOW_TIMEOUT = """
import os, signal, sys, time
child = os.posix_spawnp(sys.argv[4], sys.argv[4:], os.environ)
end = time.monotonic() + 0.3
while time.monotonic() < end:
    pass
signal.signal(signal.SIGTERM, lambda *_: os.kill(child, signal.SIGTERM))
os.wait()
"""
"""A stand-in for `timeout` of coreutils 9.1 on a busy host: at first SIGTERM ends it, and not its command."""


def target(user: str = "ops", sudo: str = "auto") -> Target:
    return Target("h1", "10.0.0.1", user=user, sudo=sudo)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("user", "sudo", "way"),
    [
        ("root", "auto", "root"),
        ("ops", "auto", "ask"),
        ("ops", "root", "root"),
        ("ops", "nopasswd", "nopasswd"),
        ("ops", "password", "ask"),
        ("root", "password", "ask"),
    ],
)
def test_how_commands_become_root_follows_user_and_setting(user: str, sudo: str, way: str) -> None:
    assert root_method_of(target(user, sudo)) == way


@pytest.mark.parametrize("shell", ["dash", "bash", pytest.param("busybox sh", marks=pytest.mark.tools)])
def test_a_wrapped_command_prints_ready_and_keeps_its_quotes_and_status(shell: str) -> None:
    words = wrap("printf '%s|' 'a  b' \"it's\"; exit 5", "root", 10)
    done = subprocess.run([*shell.split(), "-c", words.line], capture_output=True, check=False)
    assert done.returncode == 5
    assert done.stdout == words.ready + b"\na  b|it's|"


@pytest.mark.parametrize("way", ["root", "nopasswd", "ask"])
def test_a_script_on_standard_input_costs_no_shell_in_between(way: Literal["root", "nopasswd", "ask"]) -> None:
    line = wrap("sh -s", way, 10).line
    assert line.count("sh -c") == (0 if way == "root" else 1)
    assert "timeout -k 5 10 sh -s" in line


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_command_that_is_cancelled_just_after_its_start_is_stopped(tmp_path: Path) -> None:
    (tmp_path / "timeout").write_text(f"#!{sys.executable}{SLOW_TIMEOUT}")
    (tmp_path / "timeout").chmod(0o755)
    words = wrap("echo begun; exec sleep 20", "root", 60, stoppable=True)
    variables = {"PATH": f"{tmp_path}:{os.defpath}"}
    with subprocess.Popen(["sh", "-c", words.line], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=variables) as sh:
        assert sh.stdout
        assert [sh.stdout.readline(), sh.stdout.readline()] == [words.ready + b"\n", b"begun\n"]
        # This closes the input. The output ends only when the command has ended too.
        assert sh.communicate(timeout=10)[0] == b""


def test_words_differ_from_call_to_call_and_a_prompt_is_awaited_only_where_one_can_come() -> None:
    one, other = wrap("true", "ask", 1), wrap("true", "ask", 1)
    assert one.ready != other.ready
    assert one.prompt != other.prompt
    assert one.prompt.decode() in one.line
    assert wrap("true", "root", 1).prompt == b""


@pytest.mark.parametrize(
    ("said", "rc", "kind", "word"),
    [
        ("sudo: a password is required", 1, SudoDenied, "NOPASSWD"),
        ("sudo: sorry, you must have a tty to run sudo", 1, SudoDenied, "requiretty"),
        ("ops is not in the sudoers file.", 1, SudoDenied, "sudoers.d"),
        ("sudo: 1 incorrect password attempt", 1, SudoDenied, "sudo_password"),
        ("env: 'sudo': No such file or directory", 127, MissingTool, "install sudo"),
    ],
)
def test_each_refusal_has_its_remedy(said: str, rc: int, kind: type[TransportError], word: str) -> None:
    problem = denial(target(), said, rc, "ask")
    assert type(problem) is kind
    assert word in problem.remedy
    assert problem.host == "h1"


def test_a_good_reply_needs_no_explanation_and_an_unclear_one_gets_none() -> None:
    assert explain(Reply(0, b"", "No space left on device"), "h1") is None
    assert explain(Reply(1, b"", "whatever"), "h1") is None
    assert isinstance(explain(Reply(1, b"", "tar: x: No space left on device"), "h1"), NoSpace)


@pytest.mark.parametrize(
    ("stderr", "tool"),
    [
        ("sh: 3: kubeadm: not found", "kubeadm"),
        ("bash: line 1: tar: command not found", "tar"),
        ("sh: base64: not found", "base64"),
    ],
)
def test_missing_tools_are_named(stderr: str, tool: str) -> None:
    problem = explain(Reply(127, b"", stderr), "h1")
    assert isinstance(problem, MissingTool)
    assert problem.brief.startswith(f"{tool} is missing")


def test_a_password_is_never_shown() -> None:
    assert "hunter2" not in f"{Secret('hunter2')!r} {Secret('hunter2')}"


def test_the_vocabulary_of_transport_imports_neither_fabric_nor_paramiko() -> None:
    code = (
        "import sys, mlops_infra.transport.ssh, mlops_infra.engine.protocol.parse, mlops_infra.testing;"
        "sys.exit(any(m.split('.')[0] in ('fabric', 'paramiko') for m in sys.modules))"
    )
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
