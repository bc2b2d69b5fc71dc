"""What a command and its scripts call that only the user's own machine has, said before the run starts."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence

from mlops_infra.client.project.files import lenient_text_of
from mlops_infra.client.project.shell_commands import SOURCE, Call
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.contract.recipe import Recipe

_ACTIVE = "The project's packages are installed and active already, so leave that out."
_BY_NAME = "Leave out its folder. In a script's first line, write #!/usr/bin/env NAME."
_REMEDIES = {
    "conda|mamba|micromamba|pixi|poetry|pdm|pipenv|pyenv|workon": _ACTIVE,
    "module|spack|brew|yum|dnf": "Leave that out, and add what it brings with --with conda:PACKAGE.",
    "sudo": "Nothing runs as root there. Add programs with --with conda:PACKAGE, or use --image.",
    "srun|sbatch|salloc|scontrol|qsub|bsub": "Start the program directly, and ask for --gpus and --nodes.",
    "docker|docker-compose|podman|singularity|apptainer": "Start the program directly, and use --image.",
    "caffeinate|open|xdg-open|pbcopy|osascript|notify-send": "Leave that out.",
    "zsh|fish|tcsh|powershell|pwsh|cmd": "Use bash instead.",
    r"py|python3?\.exe": "Write `python` instead.",
    r".+\.(bat|cmd|ps1)|(powershell|cmd)\.exe": "It runs on Linux, so write these steps as a bash script.",
}
"""What to do without a program, by a pattern for its name."""
_OF_ANOTHER_MACHINE = re.compile(r"/(home|Users|opt/homebrew)/|/(opt|usr/local)/\w*(conda|forge)\d?/|[A-Za-z]:[\\/]")
_SETS_UP_A_SHELL = re.compile(
    r"activate|.*/(conda|mamba|modules|virtualenvwrapper)\.sh|.*/Scripts/activate"
    r"|(~|\$HOME|\$\{HOME\})/(\.(bashrc|zshrc|bash_profile|profile)|.*/bin/activate)"
    r"|/(?!work/|shared/).*/bin/activate"
)
_INSTALLS_CONDA = re.compile(r"(?i)(conda|forge)\d?-.*\.sh|micro\.mamba\.pm")
_CREATES_VENV = re.compile(r"-m +venv|\bvirtualenv |\buv +venv")


def notices_about_tools(tree: Tree, recipe: Recipe, calls: Sequence[Call]) -> Iterator[str]:
    """Yields a notice for the first call of each kind that cannot work. The user's own image may have anything."""
    if recipe.image:
        return
    scripts = (lenient_text_of(tree, script) for script in {call.script for call in calls} - {""})
    text = re.sub(r"(?m)^[ \t]*#.*", "", "\n".join([" ".join(recipe.command), *scripts]))
    packages = [*recipe.needs.packages, *recipe.needs.conda] if recipe.needs else []
    installed = {re.split(r"[^\w-]", package.rpartition("::")[2])[0] for package in packages}
    if recipe.needs and recipe.needs.source:
        declared = lenient_text_of(tree, f"{recipe.needs.folder}/{recipe.needs.source}")
        installed.update(re.findall(r"""(?m)(?:^|["'])(poetry|pdm|pipenv)(?![\w.-])""", declared))
    mounted = tuple(f"{folder}/" for folder in ("/shared", *recipe.data))
    has_packages = bool(packages or (recipe.needs and recipe.needs.source))
    remedies = set[str]()
    for call in calls:
        if call.words[0] in installed or any(word.startswith(mounted) for word in call.words[:2]):
            if call.words[0] in SOURCE:
                return  # That file may bring any program.
            continue
        problem, remedy = _problem_of(call, text)
        if has_packages and re.fullmatch(r"/usr(/local)?/bin/python[\d.]*", call.words[0]):
            problem = f"calls {call.words[0]}, which lacks the project's packages"
            remedy = _BY_NAME
        if problem and remedy not in remedies:
            remedies.add(remedy)
            yield f"{call.place} {problem}. {remedy}"


def _problem_of(call: Call, text: str) -> tuple[str, str]:
    """Returns what is wrong with a call and what to do, or nothing. `text` is that of all the scripts."""
    program, *arguments = call.words
    name = posixpath.basename(program)
    first = arguments[0] if arguments else ""
    if program in SOURCE and _SETS_UP_A_SHELL.fullmatch(first):
        creates_it = _CREATES_VENV.search(text) and first.endswith("/bin/activate")
        if not (creates_it or _INSTALLS_CONDA.search(text) or re.search(rf">\s*\"?{re.escape(first)}", text)):
            return f"reads {first}, which a run does not have", _ACTIVE
    if name in ("apt", "apt-get") and {"install", "update"} & {*arguments}:
        return f"calls {name}, which needs root", _REMEDIES["sudo"]
    if call.words[:3] == ["git", "rev-parse", "--show-toplevel"] and not re.search("git +(clone|init)", text):
        return "asks git for the project's folder, but a run has no repository", "Use a relative path instead."
    if _OF_ANOTHER_MACHINE.match(program):
        return f"calls {program}, which a run does not have", _BY_NAME
    for names, remedy in _REMEDIES.items():
        if re.fullmatch(names, re.sub("^(/usr)?/bin/", "", program)) and not _is_provided(name, text):
            return f"calls {name}, which a run does not have", remedy
    return "", ""


def _is_provided(program: str, text: str) -> bool:
    """Whether the scripts install this program, or define a function with its name."""
    if program.endswith(("conda", "mamba")) and _INSTALLS_CONDA.search(text):
        return True
    name = re.escape(program)
    installs = rf"\b(pip[3x]? +install|uv +tool +install|curl|wget)\b[^\n;&]*\b{name}\b"
    return bool(re.search(rf"{installs}|\b{name} *\(\)|\bfunction +{name}\b", text))
