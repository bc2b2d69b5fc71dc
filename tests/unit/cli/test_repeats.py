"""Neither program lets a later value of an option silently replace an earlier one."""

import pytest
import typer

from mlops_infra.cli import main as admin
from mlops_infra.client.base.run_options import Options
from mlops_infra.client.cli.commands import command_line
from mlops_infra.client.cli.repeats import AMOUNTS
from mlops_infra.client.main import run as mlops
from mlops_infra.client.project.defaults import with_defaults
from mlops_infra.errors import UsageError


def parsed(line):
    name, *words = line.split()
    return command_line().commands[name].make_context(name, words).params


def commands_below(command):
    yield command
    for child in getattr(command, "commands", {}).values():
        yield from commands_below(child)


def test_every_option_with_one_value_is_refused_twice():
    tops = [*command_line().commands.values(), *map(admin.load, admin.COMMANDS.values())]
    refused = set()
    for command in (command for top in tops for command in commands_below(top)):
        for option in command.params:
            if option.param_type_name != "option" or option.is_flag or option.count or option.multiple:
                continue
            if option.opts[0] not in AMOUNTS:
                with pytest.raises(UsageError, match="is given twice"):
                    command.parse_args(typer.Context(command), [option.opts[0], "1", option.opts[-1], "2"])
                refused.update(option.opts)
    assert {"--resume", "--again", "--snapshot", "--to", "--config", "--from", "--team"} <= refused


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("run --resume a --resume=b -- ls", "--resume is given twice"),
        ("pull a --to x --json --to y", "--to is given twice"),
        ("run -e TOKEN=hunter2 --env TOKEN=hunter3 -- ls", "The variable TOKEN is given twice"),
        ("serve --secret TOKEN --env TOKEN=hunter2 -- ls", "The variable TOKEN is given twice"),
        ("run --with pixi:cpu --with pixi:gpu -- ls", "--with pixi:ENVIRONMENT is given twice"),
        ("run --each lr=1,2 --each lr=3 -- ls", "--each lr is given twice"),
        ("run --data s3://a:/x --data s3://b:/x/ -- ls", "collides with /x"),
    ],
)
def test_mlops_exits_with_64(line, said, capsys):
    assert mlops(line.split()) == 64
    error = capsys.readouterr().err
    assert said in error and "hunter" not in error


@pytest.mark.parametrize(
    "line",
    [
        "-c a validate --config b",
        "-c a -c b validate",
        "config -c a show -c b",
        "mirror build x --home https://a=http://b --home https://a=http://c",
        "init --master a=10.0.0.1 --master a=10.0.0.2",
    ],
)
def test_mlops_infra_exits_with_64(line, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert admin.run(line.split()) == 64
    assert "is given twice" in capsys.readouterr().err


def test_equal_values_amounts_and_the_words_of_the_command_pass():
    given = parsed("run --resume a --cpus 1 --resume a --cpus 2 -e A=1 -e A=1 -e B=2 python --name x --name y")
    assert (given["resume"], given["cpus"]) == ("a", 2)
    assert list(given["command"]) == ["python", "--name", "x", "--name", "y"]
    assert len(parsed("run --with a==1 --with a==1.* --env-file a --env-file b -- ls")["packages"]) == 2
    assert parsed("serve --name a -- app --name b")["name"] == "a"


def test_what_is_typed_replaces_the_defaults_of_the_project(tmp_path):
    (tmp_path / "pyproject.toml").write_text('[tool.mlops]\nimage = "a"\nenv = {A = "1", B = "1", TOKEN = "none"}')
    typed = Options(image="b", env={"A": "2"}, secrets=["TOKEN"])
    options = with_defaults(typed, "run", tmp_path, print)
    assert (options.image, options.env) == ("b", {"A": "2", "B": "1"})
