"""All files of `monitoring`: rules, dashboards, settings of receivers, and CAs of scrape jobs."""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from mlops_infra.addons.monitoring.alertmanager import INTEGRATIONS, secret_name
from mlops_infra.addons.monitoring.grafana import shipped_boards
from mlops_infra.addons.monitoring.scrape import scrape_secret
from mlops_infra.addons.monitoring.user_dashboards import read_dashboard
from mlops_infra.addons.monitoring.user_rules import read_rules
from mlops_infra.core import Secret
from mlops_infra.model import limits
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.files import Unreadable, read_text
from mlops_infra.model.loading.problem import ConfigProblems, Mark, Problem
from mlops_infra.model.loading.tree import Keys, parse_tree
from mlops_infra.model.references import Reference, referenced_path, references_in
from mlops_infra.model.sections.base import FileName
from mlops_infra.model.sections.receivers import Receiver
from mlops_infra.phases.addon.capabilities import UserFiles
from mlops_infra.render import to_yaml

__all__ = ["MonitoringFiles", "monitoring_files", "own_settings"]


@dataclass(slots=True)
class MonitoringFiles(UserFiles):
    """What could be read, by names that a ConfigMap accepts; what has errors is left out.

    `groups`: the names of the groups in each of `rules`. `refused`: by their text, dashboards that Grafana cannot show.
    """

    rules: dict[str, str] = field(default_factory=dict)
    groups: dict[str, tuple[str, ...]] = field(default_factory=dict)
    dashboards: dict[str, str] = field(default_factory=dict)
    secrets: dict[str, Secret] = field(default_factory=dict)

    def report(self, keys: Keys, problems: Iterable[Problem], *, warning: bool = False) -> None:
        self.findings += (ConfigFinding(keys, p.message, p.hint, warning, mark=p.mark) for p in problems)


def monitoring_files(cluster: Cluster, base: Path) -> MonitoringFiles:
    """`base`: the directory of cluster.yaml. It raises nothing: only the commands that apply them have to stop."""
    found, settings = MonitoringFiles(), cluster.monitoring
    if not settings.enabled:
        return found
    named = [one for one in references_in(settings, ("monitoring",)) if one.several]
    _rules(found, cluster, _texts(found, [n for n in named if n.keys[1] == "rules"], base, limits.RULE_BYTES))
    boards = _texts(found, [n for n in named if n.keys[1] == "dashboards"], base, limits.DASHBOARD_BYTES)
    _dashboards(found, cluster, boards)
    for index, receiver in enumerate(settings.receivers):
        try:
            if own := own_settings(receiver, base):
                found.secrets[secret_name(receiver, "config")] = Secret(to_yaml(own))
        except Unreadable as error:
            keys: Keys = ("monitoring", "receivers", index, "config")
            line = f", line {error.line}," if error.line else ""
            found.findings.append(ConfigFinding(keys, f"{receiver.config}{line} {error}"))
    for index, job in enumerate(settings.scrape):
        try:
            if job.ca_file:
                text = read_text(referenced_path(base, job.ca_file), limits.SECRET_BYTES)
                found.secrets[scrape_secret(job, "ca")] = Secret(text)
        except Unreadable as error:
            found.findings.append(ConfigFinding(("monitoring", "scrape", index, "ca_file"), f"{job.ca_file} {error}"))
    return found


def own_settings(receiver: Receiver, base: Path) -> dict[str, Any]:
    """The lists such as `pushover_configs` in its `config`. Raises Unreadable, which shows nothing of the content."""
    if receiver.config is None:
        return {}
    path = referenced_path(base, receiver.config)
    try:
        tree = parse_tree(read_text(path, limits.SECRET_BYTES), path)
        if tree.problems:
            raise ConfigProblems(tree.problems, path=path)
    except ConfigProblems as error:
        raise Unreadable("is not valid YAML", error.problems[0].mark.line) from None
    # As copied from `receivers:` of an alertmanager.yml, it is a list item with a name.
    data = tree.data[0] if isinstance(tree.data, list) and len(tree.data) == 1 else tree.data
    own = {key: value for key, value in data.items() if key != "name"} if isinstance(data, dict) else {}
    if not own or not all(re.fullmatch(r"\w+_configs", key) and isinstance(own[key], list) for key in own):
        raise Unreadable("must have the lists of one receiver of Alertmanager, such as `pushover_configs`")
    if twice := [name for name in receiver.channels if f"{INTEGRATIONS.get(name, name)}_configs" in own]:
        raise Unreadable(f"has the same channel as `{twice[0]}` of this receiver: use another receiver for one of them")
    return own


_Text = tuple[Keys, Path, str, str]
"""The key that names a file, its path, its name for a ConfigMap without a suffix, and its text."""


def _texts(found: MonitoringFiles, named: list[Reference], base: Path, limit: int) -> Iterator[_Text]:
    paths: dict[Path, Reference] = {}
    for one in named:
        matched = one.paths(base)
        if not matched:
            found.findings.append(ConfigFinding(one.keys, _nothing(one, base)))
        paths |= {path: one for path in matched if path not in paths}
    if len(paths) > limits.MONITORING_FILES:
        message = f"these are more than the limit of {limits.MONITORING_FILES:,} files"
        found.findings.append(ConfigFinding(named[0].keys[:2], message, at_key=True))
        return
    stems = {path: re.sub(r"[^\w.-]|\.(yaml|json)$", _replacement, path.name, flags=re.ASCII)[:200] for path in paths}
    counts, size = Counter(stems.values()), 0
    for path, one in paths.items():
        shown = path.relative_to(base) if path.is_relative_to(base) else Path(one.name, path.name)
        # The same on every workstation.
        mark = hashlib.sha256(bytes(shown)).hexdigest()[:8]
        try:
            text = read_text(path, limit)
        except Unreadable as error:
            found.report(one.keys, [Problem(Mark(_shown(path), error.line, 1), str(error))])
            continue
        if (size := size + len(text)) > limits.MONITORING_BYTES:
            message = f"these files are larger than the limit of {limits.MONITORING_BYTES // limits.MIB} MiB together"
            found.findings.append(ConfigFinding(one.keys[:2], message, at_key=True))
            return
        yield one.keys, _shown(path), stems[path] + (f"-{mark}" if counts[stems[path]] > 1 else ""), text


def _replacement(found: re.Match[str]) -> str:
    return "" if found[1] else "_"


def _nothing(one: Reference, base: Path) -> str:
    if one.several and referenced_path(base, FileName(one.name)).is_dir():
        return f"the folder {one.name} has no file that ends in {' or '.join(one.several.suffixes)}"
    return f"no file matches {one.name}" if re.search(r"[*?[]", one.name) else f"{one.name} does not exist"


def _shown(path: Path) -> Path:
    return path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path


def _rules(found: MonitoringFiles, cluster: Cluster, texts: Iterable[_Text]) -> None:
    receivers = cluster.monitoring.receivers
    for keys, path, stem, text in texts:
        read = read_rules(text, path, cluster.versions.prometheus)
        is_large = any(len(part.encode()) > limits.MIB for part, _ in read.parts)
        errors = [*read.errors, *([Problem(Mark(path), "has more than 1 MiB of rules")] if is_large else [])]
        found.report(keys, errors)
        found.report(keys, read.warnings, warning=True)
        for number, (part, groups) in enumerate(() if errors else read.parts):
            name = f"{stem}{f'.{number + 1}' if number else ''}.yaml"
            while name in found.rules:
                name = f"_{name}"
            found.rules[name], found.groups[name] = part, groups
        # Without any receiver cluster.yaml has its own warning. A template may give any severity.
        unheard = [
            (mark, name, severity)
            for mark, name, severity in (read.alerts if any(not one.watchdog for one in receivers) else ())
            if severity != "none" and "{{" not in severity and not any(r.gets(severity, receivers) for r in receivers)
        ]
        for severity in dict.fromkeys(one[2] for one in unheard):
            (mark, name, _), *others = (one for one in unheard if one[2] == severity)
            message = f"no receiver gets the alert {name}" + (f", or {len(others)} more like it" if others else "")
            hint = f"add `{severity or 'warning'}` to the `severities` of one"
            found.report(keys, [Problem(mark, message, hint=hint)], warning=True)


def _dashboards(found: MonitoringFiles, cluster: Cluster, texts: Iterable[_Text]) -> None:
    ours = [(one["name"], one["title"]) for one in shipped_boards(cluster)]
    taken = {
        key: "a built-in dashboard" for n, title in ours for key in (("uid", f"mlops-infra-{n}"), ("title", title))
    }
    for keys, path, stem, text in texts:
        try:
            board = read_dashboard(text, cluster.versions.grafana, has_logs=cluster.logging.store == "victorialogs")
        except Unreadable as error:
            found.report(keys, [Problem(Mark(path, error.line, 1), str(error), hint="export it again as JSON")])
            continue
        found.report(keys, (Problem(Mark(path), f"some panels stay empty: {gap}") for gap in board.gaps), warning=True)
        refused = board.refused
        for key in (("uid", board.uid), ("title", board.title)):
            if key[1] and key in taken and not refused:
                # It would stop updating all dashboards (duplicateValidator of its provisioning).
                refused = f"{taken[key]} has the same {key[0]}, `{key[1]}`"
            taken.setdefault(key, str(path))
        if refused:
            found.refused[board.text] = ConfigFinding(keys, f"Grafana cannot show this: {refused}", mark=Mark(path))
        found.dashboards[f"{stem}.json"] = board.text
