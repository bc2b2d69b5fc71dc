"""The room of each workspace, from the sizes of its artifacts and the keeper's last report on the object store.

keeper/room_report.py describes that report. Run as a program, this prints the teams' storage for `ml status`.
"""

import json
import re
import time
from dataclasses import dataclass, replace

from mlops_infra.addons.ml.programs.server.sizes import Sizes, UnknownError, folder_of, stored_sizes
from mlops_infra.pod.common.store_room import StoreRoom
from mlops_infra.pod.common.text import size_text
from mlops_infra.pod.common.web import Json

_REPORT_LASTS = 90
_BOOKKEEPING = re.compile(
    r"workspaces/[^/]+/[0-9]+/[^/]+/artifacts/"
    r"(snapshots/((?P<list>\d+-\d+\.json\.gz|borrowed-\d+\.json)|[^/]+)|logs/[^/]+/[^/]+|requirements\.lock)"
)
_LARGEST_LIST = 64 * 2**20
_LARGEST_OTHER = 2**20


@dataclass(frozen=True)
class Room:
    """Only Garage `has_limits`. A site's own S3 and SeaweedFS have none that we know."""

    sizes: Sizes
    has_limits: bool

    def take_report(self, report: Json) -> dict[str, int]:
        """Stores the keeper's report, and returns the bytes of each workspace. Raises UnknownError."""
        self.sizes.set_fact("store", {**report, "time": time.time()})
        return self.sizes.by_workspace()

    def left_for(self, workspace: str) -> StoreRoom:
        """Raises UnknownError."""
        if not self.has_limits:
            return StoreRoom()
        report = self._fresh_report()
        return replace(_in_store(report), in_quota=self._in_quota(report, workspace))

    def why_full(self) -> str:
        """Says why the store has refused an upload, by the keeper's last report."""
        report = self.sizes.fact("store")
        return (_in_store(report) if report else StoreRoom()).refusal

    def teams(self) -> dict[str, Json]:
        """Returns what the keeper reports of each team, with the bytes of its `artifacts`. Raises UnknownError."""
        if not self.has_limits:
            return {}
        used = self.sizes.by_workspace()
        return {name: {**team, "artifacts": used[name]} for name, team in self._fresh_report()["teams"].items()}

    def refusal(self, path: str, size: int | None) -> str:
        """Says why an upload is refused, or nothing. Its size is None if it does not pass through the server.

        It takes evidence to refuse: uploads go on during the first count, and an old report counts until the next.
        """
        team = folder_of(path)["workspace"]
        if not self.has_limits or team == "default" or (size is not None and _is_bookkeeping(path, size)):
            return ""
        report = self.sizes.fact("store")
        try:
            left = self._in_quota(report, team) if report else None
        except UnknownError:
            return ""
        if left is None or left >= (1 if size is None else size):
            return ""
        return (
            f"The team's storage is full: {team} has {size_text(left)} of {size_text(report['teams'][team]['quota'])} "
            "left. Find large runs with `mlops usage` and delete their files with `mlops rm ID`, or ask your "
            "administrator to raise the team's `storage`. What was logged to MLflow is freed by deleting it there, and "
            "then by the administrator's `mlops-infra ml collect`."
        )

    def _fresh_report(self) -> Json:
        report: Json | None = self.sizes.fact("store")
        if not report or time.time() - report["time"] > _REPORT_LASTS:
            raise UnknownError("the keeper has not reported the object store's room lately")
        return report

    def _in_quota(self, report: Json, workspace: str) -> int | None:
        team = report["teams"].get(workspace)
        if not team or team["quota"] is None or not team["counts_artifacts"]:
            return None
        return max(int(team["quota"] - team["bucket"]) - self.sizes.by_workspace()[workspace], 0)


def _in_store(report: Json) -> StoreRoom:
    return StoreRoom(None, report["room"], report.get("disk", ""), report.get("deleting_helps", True))


def _is_bookkeeping(path: str, size: int) -> bool:
    """Whether a run needs this file to end, or `mlops rm` to free room."""
    found = _BOOKKEEPING.fullmatch(path)
    return found is not None and size <= (_LARGEST_LIST if found["list"] else _LARGEST_OTHER)


if __name__ == "__main__":
    print(json.dumps(Room(stored_sizes(), has_limits=True).teams()))
