"""What programs can rely on in the mlops_infra that Python imports, one fact a line.

To store the list of a release, run this file with that release installed: python surface.py > RELEASE.txt
"""

import contextlib
import enum
import importlib
import importlib.util
import inspect
import io
import json
import re
from pathlib import Path

import typer

import mlops_infra
from mlops_infra.cli import main
from mlops_infra.errors import ExitCode

PUBLIC = ("core", "resources", "testing", "testing.platform")
"""Modules of which all names are public."""
NAMED = {"model.cluster": ["Cluster"], "phases.context": ["PhaseContext"]}
ONLY_FOR_COMMANDS = (":Client.session", ":Client.prepare_run", ":Client.prepare_version")


def as_json(value):
    text = json.dumps(value, sort_keys=True, default=lambda v: v.value if isinstance(v, enum.Enum) else str(v))
    return text.replace(str(Path.home()), "~")


def printed(*words):
    out = io.TextIOWrapper(io.BytesIO(), encoding="utf-8")
    with contextlib.redirect_stdout(out):
        assert main.run(words) == 0
    out.seek(0)
    return json.load(out)


def command_lines(path, command):
    yield f"command {path}"
    arguments = [one for one in command.params if one.param_type_name == "argument"]
    for one in command.params:
        names = [f"#{arguments.index(one) + 1}"] if one in arguments else [*one.opts, *one.secondary_opts]
        for name in names:
            yield f"option {path} {name} {'required' if one.required else as_json(one.default)}"
    for name, child in getattr(command, "commands", {}).items():
        yield from command_lines(f"{path} {name}", child)


def key_lines(path, schema, definitions):
    if "default" in schema and not isinstance(schema["default"], dict):
        yield f"default {path} {as_json(schema['default'])}"
    for choice in schema.get("enum", ()):
        yield f"choice {path} {as_json(choice)}"
    same = [*schema.get("anyOf", ()), *schema.get("oneOf", ())]
    same += [definitions[schema["$ref"].rpartition("/")[2]]] if "$ref" in schema else []
    below = {f"{path}.{name}".lstrip("."): child for name, child in schema.get("properties", {}).items()}
    yield from (f"key {name}" for name in below)
    below |= {f"{path}[]": schema.get("items"), f"{path}.*": schema.get("additionalProperties")}
    for name, child in [*((path, one) for one in same), *below.items()]:
        if isinstance(child, dict):
            yield from key_lines(name, child, definitions)


def python_lines(module_name, names=None):
    module = importlib.import_module(f"mlops_infra.{module_name}")
    for name in names or module.__all__:
        value, path = getattr(module, name), f"python {module_name}:{name}"
        yield path
        if inspect.isclass(value):
            members = {*vars(value), *inspect.get_annotations(value)}
            yield from (f"{path}.{member}" for member in members if not member.startswith(("_", "model_")))
        if inspect.isfunction(value) or (inspect.isclass(value) and inspect.isfunction(vars(value).get("__init__"))):
            yield from (f"{path}({parameter}=)" for parameter in inspect.signature(value).parameters)


def client_lines():
    """The commands, options and variables of `mlops`. The first releases do not have that command."""
    if importlib.util.find_spec("mlops_infra.client") is None:
        return
    commands = importlib.import_module("mlops_infra.client.cli.commands")
    yield from command_lines("mlops", typer.main.get_command(commands.app))
    if importlib.util.find_spec("mlops_infra.client.api"):
        yield from (line for line in python_lines("client.api") if not line.endswith(ONLY_FOR_COMMANDS))
    package = Path(mlops_infra.__file__).parent
    for file in (*package.glob("client/**/*.py"), *package.glob("pod/**/*.py")):
        yield from (f"variable {name}" for name in re.findall(r'"(MLOPS_\w+)"', file.read_text("utf-8")))


def surface():
    lines = {*command_lines("mlops-infra", main.command_tree()), *client_lines()}
    for name, entry in main.COMMANDS.items():
        lines |= {*command_lines(name, main.load(entry))}
    schema = printed("config", "schema")
    lines |= {*key_lines("", schema, schema["$defs"])}
    lines |= {f"check {check['id']}" for check in printed("explain", "--json")["checks"]}
    lines |= {f"exit {code.name} {int(code)}" for code in ExitCode}
    for file in Path(mlops_infra.__file__).parent.rglob("*.py"):
        lines |= {f"variable {name}" for name in re.findall(r'"(MLOPS_INFRA_\w+)"', file.read_text("utf-8"))}
    for module, names in (dict.fromkeys(PUBLIC) | NAMED).items():
        lines |= {*python_lines(module, names)}
    return lines


if __name__ == "__main__":
    print("\n".join(sorted(surface())))
