"""Lets DVC run a project's pipeline, although the project has come without its git repository."""

from __future__ import annotations

import shlex

from mlops_infra.pod.common.environment import CODE, CONTROL


def configure_dvc(folder: str) -> list[str]:
    """Returns the lines that the start script needs if the command starts in a project of DVC.

    The setting is in DVC's configuration for the system, so no file of the project changes, and `pull` brings none.
    """
    start = CODE / folder
    if not any((above / ".dvc").is_dir() for above in (start, *start.parents) if above.is_relative_to(CODE)):
        return []
    settings = CONTROL / "dvc"
    settings.mkdir(exist_ok=True)
    (settings / "config").write_text("[core]\n    no_scm = true\n", "utf-8")
    return [f'[ -n "$DVC_SYSTEM_CONFIG_DIR" ] || export DVC_SYSTEM_CONFIG_DIR={shlex.quote(str(settings))}']
