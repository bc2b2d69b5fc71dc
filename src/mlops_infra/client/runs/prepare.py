"""Prepares a run: from a command and the working tree, or from an earlier run."""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath

from mlops_infra.client.base.login import home, outer_run
from mlops_infra.client.base.run_options import Options, check_type, check_words
from mlops_infra.client.base.session import Session
from mlops_infra.client.base.team_values import LARGEST_VARIABLE
from mlops_infra.client.project.as_of import COMMIT
from mlops_infra.client.project.assignments import conceal_values, shown_command
from mlops_infra.client.project.code import Code
from mlops_infra.client.project.env_files import NO_ENV_FILES, EnvFiles
from mlops_infra.client.project.experiment import own_experiment
from mlops_infra.client.project.files import scripts_among
from mlops_infra.client.project.ignore_files import unsaved_patterns, unsent_patterns
from mlops_infra.client.project.laptop_paths import notices_about_paths
from mlops_infra.client.project.laptop_tools import notices_about_tools
from mlops_infra.client.project.plan import name_missing_imports, plan_environment
from mlops_infra.client.project.shell_commands import Call, certain_calls
from mlops_infra.client.project.sources import is_file
from mlops_infra.client.project.torchrun import one_node_tags, refuse_separate_trainings
from mlops_infra.client.project.trainer import notices_about_trainer
from mlops_infra.client.project.tree import Tree, read_tree
from mlops_infra.client.project.typed_command import for_gpus, understood
from mlops_infra.client.project.unreachable import unreachable
from mlops_infra.client.project.unsent import notices_about
from mlops_infra.client.project.unsent_settings import notices_about_readers
from mlops_infra.client.project.wheels import PYPI, Index
from mlops_infra.client.runs.credentials import with_stored_credentials
from mlops_infra.client.runs.images import refuse_deleted_image
from mlops_infra.client.runs.inputs import with_run_files
from mlops_infra.client.runs.inside import calls_mlops
from mlops_infra.client.runs.logged_model import LoggedModel, tags_for_inheriting
from mlops_infra.client.runs.runs import (
    Run,
    run_of,
)
from mlops_infra.client.runs.submit import Submission, recipe_of
from mlops_infra.common.image_name import is_pinned
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.jobs import PARENT
from mlops_infra.pod.contract.names import PYTHON_LOCK
from mlops_infra.pod.contract.oom_kills import tags_below
from mlops_infra.pod.contract.recipe import Needs, Recipe
from mlops_infra.pod.contract.stored_inputs import MODEL_FOLDER, MODEL_PREFIX, MODEL_VARIABLE
from mlops_infra.pod.jobs.children import locks_of, without_origin
from mlops_infra.pod.jobs.trials import read_trials

_ALL_VARIABLES = 256 * 2**10


def check_request(command: Sequence[str], options: Options, folder: Path, *, again: str = "", resume: str = "") -> None:
    """Raises UsageError unless these arguments of `mlops run` go together."""
    check_words("the command", command)
    check_type("options", options, Options, "Options(…)")
    is_changed = options.changes_environment or options.experiment
    if again and resume:
        raise UsageError("--again cannot be combined with --resume", remedy=f"To resume: mlops run --resume {resume}")
    if again and (command or is_changed):
        remedy = "Change only its GPUs, CPUs, memory, nodes, time or priority."
        raise UsageError("--again cannot be combined with a new command, environment or experiment", remedy=remedy)
    if resume and is_changed and not command:
        remedy = "Change only its GPUs, CPUs, memory, nodes, time or priority, or give the command too."
        raise UsageError("--resume without a command cannot change the environment or experiment", remedy=remedy)
    if command and command[0].endswith(".py") and "/" not in command[0] and (folder / command[0]).is_file():
        raise UsageError(
            f"{command[0]} is not a command", remedy=f"Put `python` before it: python {shlex.join(command)}"
        )
    if not (again or resume or command):
        raise UsageError("There is no command to run", remedy="mlops run -- python train.py")


def _refuse_large_variables(env: Mapping[str, str]) -> None:
    sizes = {name: len(f"{name}={value}".encode(errors="replace")) for name, value in env.items()}
    remedy = "Put long values into a file of the project."
    for name, size in sizes.items():
        if size > LARGEST_VARIABLE:
            brief = f"--env {name} has {size_text(size)}, and the limit for one is {size_text(LARGEST_VARIABLE)}"
            raise UsageError(brief, remedy=remedy)
    if (total := sum(sizes.values())) > _ALL_VARIABLES:
        brief = f"The values of --env have {size_text(total)}, and their limit is {size_text(_ALL_VARIABLES)}"
        raise UsageError(brief, remedy=remedy)


def _index_of(session: Session, recipe: Recipe, env_files: EnvFiles) -> Index:
    """Returns the package index that the pod will use."""
    name = "UV_DEFAULT_INDEX"
    own = {**os.environ, **env_files.secrets}.get(name) if name in recipe.secrets else recipe.env.get(name)
    return Index(own or session.settings.variables.get(name, PYPI), home() / "wheels")


def _with_experiment(recipe: Recipe, tree: Tree, words: Sequence[str], usual: str) -> Recipe:
    """Returns the recipe with its experiment, and with whether the program's own MLflow run can continue ours."""
    in_code = own_experiment(tree, words) if recipe.kind == "run" else None
    experiment = recipe.experiment or in_code or recipe.env.get("MLFLOW_EXPERIMENT_NAME") or usual
    # If the code does not show its choice, a user who names an experiment is taken to know it.
    is_vouched_for = in_code is None and recipe.kind == "run" and bool(recipe.experiment)
    is_continued = is_vouched_for or in_code in ("", experiment)
    return replace(recipe, experiment=experiment, is_continued=is_continued)


def _source_tags(tree: Tree, words: Sequence[str]) -> dict[str, str]:
    """Returns the tags for MLflow's column Source. MLflow sets them only in a run that the program creates itself."""
    if "-m" in words:
        words = words[: words.index("-m")]  # A file among a module's arguments may be only its configuration.
    if scripts := scripts_among(tree, words, ".py", ".sh", ".ipynb"):
        return {"mlflow.source.name": scripts[0], "mlflow.source.type": "LOCAL"}
    return {}


def _resolve_alike(first: Recipe, second: Recipe) -> bool:
    """Whether the versions of one recipe's packages fit the other. conda chooses other builds for GPUs."""

    def deciding(recipe: Recipe) -> object:
        needs = replace(recipe.needs or Needs(), paths=[], links=[], creates_venv=False)
        return needs, recipe.python, recipe.image, bool(needs.conda and recipe.gpus)

    return deciding(first) == deciding(second)


def submission_of_tree(
    session: Session,
    recipe: Recipe,
    packages: Sequence[str],
    folder: Path,
    say: Callable[[str], None],
    *,
    as_of: str = "",
    env_files: EnvFiles = NO_ENV_FILES,
) -> Submission:
    """Prepares a run of the working tree around a folder. `packages` are installed besides the project's."""
    _refuse_large_variables(recipe.env)
    is_release, typed = recipe.kind == "release", recipe.command
    tree = read_tree(folder, with_outputs=is_release, memory=home() / "trees", secret=env_files.paths)
    command = understood(typed, tree, has_own_image=bool(recipe.image))
    recipe = replace(recipe, command=command.arguments, env=recipe.env | for_gpus(command.variables, recipe.gpus, say))
    calls = certain_calls(tree, recipe.command)
    recipe = replace(recipe, tags=recipe.tags | one_node_tags(calls))
    refuse_separate_trainings(recipe)
    for notice in notices_about(tree, command.words, with_outputs=is_release, passed=env_files.paths):
        say(notice)
    has_model = any(package.startswith("models:") for package in packages)
    if outer := outer_run():
        around = Recipe.from_json(session.tracking.download(f"{outer.artifacts}/mlops.json"))
        # The project has come without its history.
        if around.needs and as_of in ("", COMMIT) and not has_model:
            as_of = around.needs.as_of or as_of
    recipe = with_run_files(session, recipe, say)
    if has_model:
        recipe = _with_model(session, recipe, tree, packages, as_of, say)
    elif not recipe.image:
        packages = [*packages, *command.packages]
        index = _index_of(session, recipe, env_files)
        plan = plan_environment(tree, command.words, packages, python=recipe.python, index=index, say=say, as_of=as_of)
        recipe = replace(recipe, tags=recipe.tags | plan.tags)
        if not re.search("(^|:)/", recipe.env.get("PYTHONPATH", "")):  # It may have modules of the shared folder.
            name_missing_imports(tree, command.words, plan, say)
        recipe = replace(recipe, needs=plan.needs, python=plan.python, env=plan.variables | recipe.env)
    recipe = replace(recipe, tags=recipe.tags | tags_for_inheriting(tree, packages, recipe))
    for notice in _notices_about_program(tree, recipe, calls):
        say(notice)
    if env_files.paths:
        for notice in notices_about_readers(tree, calls):
            say(notice)
    recipe = replace(recipe, tags=recipe.tags | _env_file_tags(recipe.kind, env_files, tree.root))
    usual_experiment, origin, locks = tree.root.name, tree.origin(), dict[str, bytes]()
    if outer:
        usual_experiment = around.experiment
        recipe = replace(recipe, tags=tags_below(around, recipe))
        origin = origin or {key: value for key, value in around.tags.items() if ".git." in key}
        if recipe.needs:
            locks = locks_of(session.tracking, outer.artifacts)
            if not _resolve_alike(recipe, around):
                say("it has other packages than the outer run, and keeps that one's versions only where they fit")
                pins = re.findall(r"(?m)^\S+==\S+", locks.get(PYTHON_LOCK, b"").decode())
                recipe, locks = replace(recipe, needs=replace(recipe.needs, preferred=pins)), {}
    concealed = conceal_values(recipe.command)
    command_with_values = recipe.command
    shown = shown_command(typed, concealed.assignments)
    ignore_files = tree.ignore_files()
    recipe = replace(
        _with_experiment(recipe, tree, command.words, usual_experiment),
        command=concealed.arguments,
        env=recipe.env | concealed.variables,
        folder=tree.folder,
        saved="." if recipe.kind == "notebook" else posixpath.normpath(f"{tree.folder}/outputs"),
        ignored=unsaved_patterns(ignore_files),
        unsent=unsent_patterns(ignore_files),
        tags={"mlops.command": shown, **_source_tags(tree, command.words), **origin, **recipe.tags},
    )
    return Submission(
        session,
        recipe,
        Code(tree),
        locks,
        say,
        env_files.secrets,
        calls_mlops=calls_mlops(tree, command.words),
        command_with_values=command_with_values,
    )


def _notices_about_program(tree: Tree, recipe: Recipe, calls: Sequence[Call]) -> Iterator[str]:
    yield from notices_about_paths(tree, recipe, calls)
    yield from notices_about_tools(tree, recipe, calls)
    yield from unreachable(tree, recipe)
    if recipe.kind == "run":
        yield from notices_about_trainer(tree, calls)


def _with_model(  # noqa: PLR0917
    session: Session, recipe: Recipe, tree: Tree, packages: Sequence[str], as_of: str, say: Callable[[str], None]
) -> Recipe:
    """Returns the recipe with the model among these values of --with, whose packages replace the project's."""
    uri, *others = (package for package in packages if package.startswith("models:"))
    more = [package for package in packages if package != uri]
    if others:
        raise UsageError(f"--with names both {uri} and {others[0]}", remedy="Score with each in a run of its own.")
    if recipe.kind == "release":
        raise UsageError(f"An endpoint takes no --with {uri}", remedy="Remove it from [tool.mlops].")
    if as_of or any(is_file(tree, package) or package.startswith((".[", "pixi:")) for package in more):
        remedy = "Leave out --as-of and the project's files. Add single packages with --with NAME."
        raise UsageError(f"{uri} brings its own packages", remedy=remedy)
    if any(PurePosixPath(folder).is_relative_to(MODEL_FOLDER) for folder in recipe.data):
        raise UsageError(f"--data collides with {MODEL_FOLDER}, where the model is", remedy="Choose another folder.")
    model = LoggedModel.named(session, uri)
    say(f"it gets {model.uri} in ${MODEL_VARIABLE}, and that model's packages in place of the project's")
    needs, python = model.environment_of_run(session.tracking, more, recipe.python, say)
    return replace(
        recipe,
        needs=replace(needs, folder=tree.folder, paths=[tree.folder]),
        python=python,
        data=recipe.data | {MODEL_FOLDER: MODEL_PREFIX + model.path},
        env={MODEL_VARIABLE: MODEL_FOLDER} | recipe.env,
        tags=recipe.tags | {"mlops.model": model.uri},
    )


def _env_file_tags(kind: str, env_files: EnvFiles, root: Path) -> dict[str, str]:
    if kind == "notebook":
        return env_files.tags() | env_files.paths_tag(root)
    return env_files.tags()


def submission_of_run(session: Session, run: Run, options: Options, say: Callable[[str], None]) -> Submission:
    """Prepares a run with the code, the packages and the command of an earlier one.

    Of a sweep it prepares another, with those runs that have not finished.
    """
    recipe = recipe_of(session, run)
    if recipe.kind not in ("run", "sweep"):
        raise UsageError(f"{run.id} is a {recipe.kind}", remedy=f"`mlops pull {run.id}` fetches what it has saved.")
    recipe = with_stored_credentials(session, recipe)
    if recipe.sweep:
        if not all(each.has_ended for each in (run, *map(run_of, session.items("jobs", f"{PARENT}={run.id}")))):
            raise InfraError(f"{run.id} has not ended", remedy=f"Wait for it, or stop it: mlops stop {run.id}")
        trials = read_trials(session.tracking, run.id, recipe.sweep.values)
        if not (left := [trial.values for trial in trials if trial.state != "finished"]):
            raise InfraError(f"All runs of {run.id} have finished", remedy="--again also takes the id of one of them.")
        say(f"repeating {len(left)} of its {len(trials)} runs, with the code that they had")
        recipe = replace(recipe, sweep=replace(recipe.sweep, values=left))
    if is_pinned(recipe.image):
        refuse_deleted_image(session, recipe.image, run.id)
    elif recipe.image:
        say(f"{run.id} has not noted the digest of {recipe.image}, so this runs what that tag names now")
    tags = without_origin(recipe.tags) | options.tags() | {"mlops.repeats": run.id}
    repeated = replace(recipe, **options.limits(), tags=tags)
    refuse_separate_trainings(repeated)
    locks = locks_of(session.tracking, run.artifacts)
    return Submission(session, replace(repeated, name=options.name or recipe.name), locks=locks, say=say)
