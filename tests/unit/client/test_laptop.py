"""The tools, paths and settings that only the user's machine has are named, and what works in a run is not."""

import pytest

from mlops_infra.client.project.laptop_paths import notices_about_paths
from mlops_infra.client.project.laptop_tools import notices_about_tools
from mlops_infra.client.project.shell_commands import certain_calls
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.project.unsent import notices_about
from mlops_infra.pod.contract.recipe import Needs, Recipe


@pytest.fixture
def said(write, tmp_path, monkeypatch):
    """Returns the notices for a script. The project is in the home folder, for which HERE stands."""
    monkeypatch.setenv("HOME", str(tmp_path))
    write({"a.csv": ""}, "sets")

    def notices(script="", command=("./a.sh",), **fields):
        tree = read_tree(write({"a.sh": script.replace("HERE", str(tmp_path)), "lib/b.sh": "module load cuda"}))
        recipe = Recipe(command=[word.replace("HERE", str(tmp_path)) for word in command], **fields)
        calls = certain_calls(tree, recipe.command)
        return [*notices_about_paths(tree, recipe, calls), *notices_about_tools(tree, recipe, calls)]

    return notices


@pytest.mark.parametrize(
    ("script", "part"),
    [
        ('set -e\nsource "$(conda info --base)/conda.sh"\nconda activate a', "line 2 of a.sh calls conda"),
        ('# it\'s needed\neval "$(conda shell.bash hook)"', "line 2 of a.sh calls conda"),
        ("source activate study", "reads activate"),
        (". HERE/venvs/a/bin/activate", "active already"),
        ("source ~/.bashrc", "reads ~/.bashrc"),
        ("source .venv/Scripts/activate", "active already"),
        ("cat <<E\nit's\nE\nA=1 \\\n srun python a.py 2>&1", "line 4 of a.sh calls srun"),
        ("f() { a; }\nif a; then b; fi\nfor a in 1 2; do poetry run a; done", "line 3 of a.sh calls poetry"),
        ("bash -e lib/b.sh", "line 1 of lib/b.sh calls module"),
        ("apt-get update && sudo apt-get install jq", "needs root"),
        ("#!/bin/zsh", "Use bash"),
        ("#!/opt/homebrew/bin/bash", "/usr/bin/env"),
        ("cd $(git rev-parse --show-toplevel)", "no repository"),
        ("python a.py --in ~/sets/a.csv", "--data SOURCE:/data/sets and write /data/sets/a.csv"),
        ('DATA="HERE/sets"', "--data"),
        ("cd HERE/project/lib", "write lib instead"),
    ],
)
def test_what_a_script_assumes_is_named_once(said, script, part):
    (notice,) = said(script)
    assert part in notice


@pytest.mark.parametrize(
    "script",
    [
        "# conda activate a; cd HERE/sets",
        "echo 'first; conda activate a' \"or\nsudo a\" '$(conda info)'",
        "python - <<'E'\nmodule = open ('a')\nE",
        "python a.py \\\n module; kinds=(conda docker)",
        "if command -v conda; then\n conda activate a\nfi",
        'case "$1" in\n docker) docker run a;;\nesac',
        '[ -n "$SLURM_JOB_ID" ] &&\n module load cuda',
        "conda activate a &>/dev/null || true",
        "pip install poetry\npoetry run a",
        "bash Miniforge3-Linux.sh -b\nsource ~/miniforge3/bin/activate\nconda activate a",
        "source /shared/conda/etc/profile.d/conda.sh\nconda activate a",
        'srun() { "$@"; }\nsrun a',
        "source .venv/bin/activate; ./a.sh; cat lib/b.sh",
        "#!/usr/bin/env bash\npython a.py --cache ~/new HERE-other host:HERE/a",
    ],
)
def test_what_may_work_is_not_named(said, script):
    assert said(script) == []


def test_the_systems_python_is_named_if_the_project_has_packages(said):
    assert not said("#!/usr/bin/python3", needs=Needs())
    assert "lacks the project's packages" in said("#!/usr/bin/python3", needs=Needs(packages=["six"]))[0]


def test_what_the_options_bring_is_not_named(said, tmp_path):
    assert not said("conda activate a; ls HERE/of-the-image", image="own")
    assert not said("conda list", needs=Needs(conda=["conda>=24"]))
    assert not said("ls HERE/sets/a.csv", data={f"{tmp_path}/sets": "s3://sets"})


@pytest.mark.parametrize(
    ("command", "part"),
    [
        (["python", "--logdir=HERE/logs/{time}"], "write outputs/logs/{time} instead"),
        (["bash", "-c", "conda activate a && python a.py"], "the command calls conda"),
        (["bash", r".\lib\b.sh"], "Write ./lib/b.sh instead"),
    ],
)
def test_what_the_command_assumes_is_named(said, command, part):
    (notice,) = said(command=command)
    assert part in notice


@pytest.mark.parametrize("ignored_by", ["nothing", ".gitignore", ".mlopsignore"])
@pytest.mark.parametrize("name", [".env", "../.env", "secrets/.env.local", "prod.env"])
def test_a_file_of_settings_is_always_named(write, git, ignored_by, name):
    root = write({ignored_by: "*.env*", "app/a.py": f"load_dotenv('{name}')", f"app/{name}": "A=1"})
    git(root, "init")
    (notice,) = notices_about(read_tree(root / "app"), ["python", "a.py"], with_outputs=False)
    assert notice.endswith(f"add --env-file {name}")


def test_a_template_and_a_virtual_environment_are_no_settings(write):
    tree = read_tree(write({".env/pyvenv.cfg": "", ".env.example": ""}))
    assert not list(notices_about(tree, ["python"], with_outputs=False))


def test_a_tool_among_the_requirements_is_not_named(said, write):
    write({"requirements.txt": "poetry==2.1\ndocker"})
    (notice,) = said("poetry run a\ndocker run a", needs=Needs(source="requirements.txt"))
    assert "calls docker" in notice


@pytest.mark.parametrize(
    ("script", "part"),
    [
        ('os.makedirs("outputs")\nopen(expanduser("~/sets/a.csv"))', "write /data/sets/a.csv"),
        ('data = "~/sets"\nsnapshot_download("a/b")', "write /data/sets"),
        ('open(Path.home() / "sets" / "a.csv")', "write /data/sets/a.csv"),
        ('open(os.path.join(os.path.expanduser("~"), "sets/a.csv"))', "write /data/sets/a.csv"),
        ('data = "/home/bob/sets/b.csv"', "write /data/sets/b.csv"),
        ("python a.py --out /Users/bob/first", "write outputs/first"),
    ],
)
def test_a_path_in_a_home_folder_is_named(said, script, part):
    (notice,) = said(script)
    assert part in notice


@pytest.mark.parametrize(
    "script",
    [
        'MNIST(\n    "~/sets",\n    download=True,\n)\nMNIST("~/sets", train=False)',
        'root = Path.home() / "sets"\nMNIST(root, download=True)',
        'parser.add_argument("--data-dir", default="~/sets")\nMNIST(args.data_dir, download=True)',
        'DIR=~/sets\nwget -P "$DIR" example.test/a.csv\ncat ~/sets/a.csv',
        'parser.add_argument("--given", default="/home/bob/sets")',
        'Path.home() / ".cache" / "logs"',
        "python a.py --logdir=~/first/try; mkdir -p $HOME/checkpoints",
        'route = "/home/index"; page = "https://example.test/home/bob/a"',
    ],
)
def test_a_path_that_a_run_fills_or_does_not_use_is_not_named(said, script):
    assert said(script, command=["./a.sh", "--given=1"]) == []
