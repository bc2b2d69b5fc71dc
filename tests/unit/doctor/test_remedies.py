"""The commands that remedies print can be run as they are printed: words, programs and options exist."""

from __future__ import annotations

import ast
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from products import ETCDCTL, KUBEADM, KUBECTL
from test_catalogue import PRODUCED

from mlops_infra.doctor.diagnosis import Diagnosed
from mlops_infra.phases.host.distribution import base_packages
from test_docs_commands import ROOT, VALUE, mistake, texts_of

OPERATORS = frozenset({"&&", "||", ";", "|", "("})
KEYWORDS = frozenset({"{", "!", "do", ":", "break", "while", "until"})
ENDS = frozenset({")", "}", "done"})
"""Only redirections follow them."""
ON_HOST = re.compile(r"hosts exec (?:--limit \S+ )?-- ([^`\n]+?)(?= {2,}|`|\n|; then|$)")
# Every Debian and Ubuntu host has these. `nft` may be missing: the remedy that has it ignores that.
ALWAYS = frozenset(
    {
        "[", "apt-get", "cat", "cd", "chmod", "cut", "date", "df", "dmesg", "dpkg", "echo", "env", "exit", "grep",
        "head", "hostnamectl", "journalctl", "ls", "mv", "nft", "printf", "rm", "sed", "set", "sleep", "sort",
        "systemctl", "systemd-machine-id-setup", "tail", "timedatectl", "true", "umask", "xargs",
        "touch", "update-initramfs",
        # Only a host that runs it gets this remedy.
        "ufw",
    }
)  # fmt: skip
INSTALLED = {
    "containerd.io": "containerd",
    "cri-tools": "crictl",
    "haproxy": "haproxy",
    "iptables": "iptables-save",
    "kubeadm": "kubeadm",
    "kubectl": "kubectl",
    "nvidia-container-toolkit-base": "nvidia-ctk",
    "procps": "free pgrep ps sysctl top uptime",
    "iproute2": "ip",
    # In the image of etcd, where `kubectl exec` runs it.
    "etcd": "etcdctl",
}
BUILT = {"kubeadm": KUBEADM, "kubectl": KUBECTL, "etcdctl": ETCDCTL}
PARSES_FIRST = (*BUILT, "systemctl", "journalctl", "timedatectl", "dmesg", "df")
"""Programs that read all options before they do anything: with `--help` they only check them."""


@cache
def printed() -> frozenset[str]:
    """The remedies of all findings in the tests of the checks, without the remark behind them."""

    def of(found: tuple[Diagnosed, ...]) -> Iterator[str]:
        for one in found:
            yield one.finding.remedy.partition("   #")[0]
            yield from of(one.follows)

    remedies: set[str] = set()
    for makers in PRODUCED.values():
        for make in makers:
            diagnosis = make().diagnosis()
            remedies.update(of(diagnosis.findings), of(diagnosis.advice))
    return frozenset(remedies)


def written() -> Iterator[str]:
    """The scripts of `on_host` and `kubectl` in the checks, also those that no test of a check reaches."""
    for path in (ROOT / "src/mlops_infra/doctor").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if not isinstance(node, ast.Call) or not isinstance(node.func, ast.Name) or len(node.args) != 2:
                continue
            text, name = text_of(node.args[1]), node.func.id
            if text and not text.startswith(VALUE) and name in ("on_host", "kubectl"):
                yield f"kubectl {text}" if name == "kubectl" else text


def elsewhere() -> Iterator[str]:
    """What the remedies of other errors run on hosts."""
    for path in (ROOT / "src/mlops_infra").rglob("*.py"):
        if "doctor" not in path.parts:
            for text in texts_of(path):
                yield from (script.strip("'") for script in ON_HOST.findall(text))


def text_of(node: ast.expr) -> str:
    """A string of the source; VALUE stands for what is filled in. Empty if it is no literal."""
    if isinstance(node, ast.JoinedStr):
        return "".join(str(v.value) if isinstance(v, ast.Constant) else VALUE for v in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def commands(script: str) -> Iterator[list[str]]:
    """The simple commands of a script, as words; also those that `kubectl exec` runs."""
    lexer = shlex.shlex(re.sub(r"\$\(\(.*?\)\)", "0", script), posix=True, punctuation_chars="();<>|&")
    lexer.commenters, lexer.whitespace_split = "", True
    words: list[str] = []
    has_ended = False
    for word in [*lexer, ";"]:
        if word in OPERATORS or word in ENDS:
            if "--" in words:
                yield words[: words.index("--")]
                words = words[words.index("--") + 1 :]
            if words and not words[0].startswith("$"):
                yield words
            words, has_ended = [], word in ENDS
        elif not has_ended and (words or (word not in KEYWORDS and "=" not in word)):
            words.append(word)


@cache
def scripts() -> frozenset[str]:
    """What runs on hosts."""
    found = {*written(), *elsewhere()}
    for remedy in printed():
        if remedy.startswith("mlops-infra "):
            for words in split(remedy):
                if words[:2] == ["hosts", "exec"]:
                    rest = words[words.index("--") + 1 :]
                    found.add(rest[0] if len(rest) == 1 else shlex.join(rest))
    return frozenset(found)


def split(remedy: str) -> Iterator[list[str]]:
    """The command lines of a remedy, without the program's name."""
    for line in remedy.split(" && mlops-infra "):
        yield shlex.split(line.removeprefix("mlops-infra "))


def test_remedies_are_command_lines_that_a_shell_accepts() -> None:
    found = {remedy for remedy in printed() if remedy.startswith("mlops-infra ")}
    assert len(found) > 100, "the search itself finds too little"
    refused = [r for r in found if subprocess.run(["bash", "-n", "-c", r], capture_output=True, check=False).returncode]
    assert refused == []
    wrong = [f"{shlex.join(words)}: {why}" for r in found for words in split(r) if (why := mistake(" ".join(words)))]
    assert wrong == []


@pytest.mark.tools
def test_scripts_for_hosts_are_valid_sh(tmp_path: Path) -> None:
    for number, script in enumerate(sorted(scripts())):
        (tmp_path / f"{number}.sh").write_text(f"{script}\n")
    done = subprocess.run(
        ["shellcheck", "-s", "sh", "-S", "error", *map(str, tmp_path.iterdir())],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout


def test_programs_for_hosts_are_installed_there() -> None:
    ours = {*base_packages("master"), "containerd.io", "cri-tools", "kubeadm", "kubectl", "haproxy", "iproute2", "etcd"}
    ours.add("nvidia-container-toolkit-base")
    has = ALWAYS | {program for package in ours & set(INSTALLED) for program in INSTALLED[package].split()}
    asked = {
        words[0]: script
        for script in scripts()
        for words in commands(script)
        if not script.startswith(f"apt-get install -y {words[0]} ")
    }
    asked.pop(VALUE, None)  # a command that is filled in: `printed` has it in full
    assert {program: script for program, script in asked.items() if program not in has} == {}


@pytest.mark.parametrize("program", PARSES_FIRST)
@pytest.mark.tools
def test_options_for_hosts_exist(program: str) -> None:
    path = BUILT.get(program) or shutil.which(program)
    if path is None:
        pytest.skip(f"{program} is not here, and the lab has not built it")
    numbered = (script.replace(f"={VALUE}", "=1") for script in scripts())
    asked = {tuple(words[1:]) for script in numbered for words in commands(script) if words[0] == program}
    # The sub-command itself is filled in.
    asked -= {words for words in asked if words[2:] and words[2] == VALUE and program == "kubectl"}
    assert asked, "the search itself finds too little"
    environment = {k: v for k, v in os.environ.items() if k != "POSIXLY_CORRECT"}
    wrong = []
    for words in sorted(asked):
        done = subprocess.run([path, *words, "--help"], capture_output=True, text=True, check=False, env=environment)
        # A group of commands prints its commands: one of the words is none. `apply` and `reset` also do something.
        is_group = "Available Commands:" in done.stdout and not {"apply", "reset"} & set(words)
        if done.returncode or is_group:
            wrong.append(f"{program} {shlex.join(words)}: {(done.stderr or done.stdout)[:200]}")
    assert wrong == []
