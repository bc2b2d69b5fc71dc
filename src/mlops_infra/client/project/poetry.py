"""Poetry's notation for dependencies, which pixi has too, as lines of a requirements.txt."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from mlops_infra.pod.common.web import Json


def poetry_lines(packages: Json) -> Iterator[str]:
    """Yields Poetry's table as lines of a requirements.txt. Of alternative ranges, the last one counts."""
    for name, given in packages.items():
        for choice in given if isinstance(given, list) else [given]:
            dependency = {"version": choice} if isinstance(choice, str) else choice
            if not dependency.get("optional"):
                yield _poetry_line(name, dependency)


def _poetry_line(name: str, dependency: Json) -> str:
    line = name
    if extras := dependency.get("extras"):
        line += f"[{','.join(extras)}]"
    if "git" in dependency:
        revision = dependency.get("rev") or dependency.get("tag") or dependency.get("branch") or "HEAD"
        line += f" @ git+{dependency['git']}@{revision}"
        if "subdirectory" in dependency:
            line += f"#subdirectory={dependency['subdirectory']}"
    elif dependency.get("url"):
        line += f" @ {dependency['url']}"
    elif "path" in dependency:
        line += f" @ {posixpath.join('.', dependency['path'])}"
    else:
        line += poetry_range(dependency.get("version", ""))
    markers = []
    for sign, version in re.findall(r"([<>=!~]+)([^,]+)", poetry_range(dependency.get("python", ""))):
        variable = "python_full_version" if version.count(".") > 1 else "python_version"
        markers.append(f"{variable} {sign} '{version}'")
    if "platform" in dependency:
        markers.append(f"sys_platform == '{dependency['platform']}'")
    if "markers" in dependency:
        markers.append(f"({dependency['markers']})")
    return f"{line} ; {' and '.join(markers)}" if markers else line


def poetry_range(text: str) -> str:
    parts = []
    for sign, version, release in re.findall(r"([<>=!~^]*)\s*((\d+(?:\.\d+)*)[^\s,]*)", text.rpartition("|")[2]):
        if sign in ("^", "~"):
            numbers = list(map(int, release.split(".")))
            fixed = 2 if sign == "~" else next((at for at, number in enumerate(numbers, 1) if number), 3)
            *same, last = numbers[:fixed]
            parts.append(f">={version},<{'.'.join(map(str, (*same, last + 1)))}")
        else:
            parts.append(f"{'==' if sign in ('', '=') else sign}{version}")
    return ",".join(parts)
