"""Lets a program ask git for its commit, although the project has come without its repository."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Mapping

from mlops_infra.pod.common.environment import CODE, CONTROL

_SCRIPT = """\
#!/bin/sh
git={git} commit={commit} short={short} branch={branch} dirty={dirty}
folder=$PWD question=$*
if [ "$1" = -C ] && [ $# -gt 2 ]; then
  folder=$(cd "$2" 2>/dev/null && pwd) question=${{question#"-C $2 "}}
fi
case $folder/ in {code}/*) ;; *) exec "$git" "$@" ;; esac
# A submodule has another commit.
for path in $("$git" config -f {code}/.gitmodules --get-regexp 'path$' | cut -d' ' -f2); do
  case $folder/ in {code}/"$path"/*) exec "$git" "$@" ;; esac
done
"$git" -C "$folder" rev-parse --git-dir >/dev/null 2>&1 && exec "$git" "$@"
plain='s/ (--verify|--quiet|-q|--no-patch|-s)\\b//g; s/-n ?1/-1/; s/--pretty=(t?format:)?/--format=/'
case $(printf %s "$question" | sed -E "$plain") in
  "rev-parse HEAD" | "log -1 --format=%H" | "log --format=%H -1" | "show --format=%H HEAD") echo "$commit" ;;
  "rev-parse --short HEAD" | "log -1 --format=%h" | "log --format=%h -1") echo "$short" ;;
  "rev-parse --short="[0-9]*" HEAD") length=${{question#*=}}; echo "$commit" | cut -c "1-${{length%% *}}" ;;
  "rev-parse --abbrev-ref HEAD") echo "${{branch:-HEAD}}" ;;
  "branch --show-current") echo "$branch" ;;
  "diff" | "diff HEAD" | "diff-index HEAD" | "diff-index HEAD --" | "status" | "status --porcelain" | "status --short")
    [ -z "$dirty" ] || case " $* " in *" --quiet "*) exit 1 ;; *) exec "$git" "$@" ;; esac ;;
  *) exec "$git" "$@" ;;
esac
"""
"""It answers only what the tags of the run tell. All else goes to git, as does everything in a real repository."""


def answer_for_git(tags: Mapping[str, str]) -> list[str]:
    """Writes a `git` that knows the run's commit, if it has one. Returns the lines that the start script needs."""
    commit = tags.get("mlflow.source.git.commit")
    git = shutil.which("git")
    if not commit or not git:
        return []
    values = {
        "git": git,
        "code": str(CODE),
        "commit": commit,
        "short": commit[:7],
        "branch": tags.get("mlflow.source.git.branch", ""),
        "dirty": "true" if tags.get("mlflow.source.git.dirty") == "true" else "",
    }
    script = CONTROL / "git/git"
    script.parent.mkdir(exist_ok=True)
    script.write_text(_SCRIPT.format_map({name: shlex.quote(value) for name, value in values.items()}), "utf-8")
    script.chmod(0o755)
    return [f'export PATH="{script.parent}:$PATH"']
