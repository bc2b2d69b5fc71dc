"""The room of each workspace, from the sizes of its artifacts and the keeper's last report on the object store.

keeper/room_report.py describes that report. Run as a program, this prints the teams' storage for `ml status`.
"""

import json
import re
import time
from dataclasses import dataclass, replace

from mlops_infra.addons.ml.programs.reserve import kept_from
from mlops_infra.addons.ml.programs.server.sizes import Sizes, UnknownError, folder_of, stored_sizes
from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import size_text
from mlops_infra.pod.contract.store_room import StoreRoom

_REPORT_LASTS = 90
_BOOKKEEPING = re.compile(
    r"workspaces/[^/]+/[0-9]+/[^/]+/artifacts/"
    r"(snapshots/((?P<list>\d+-\d+\.json\.gz|borrowed-\d+\.json)|[^/]+)|logs/[^/]+/[^/]+|requirements\.lock)"
)
_CLIENT = re.compile(r"workspaces/[^/]+/[0-9]+/clients/[0-9a-f]{64}\.zip")
_LARGEST_CLIENT = 8 * 2**20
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
        in_store = report["room"] - self._kept_from(report, workspace)
        return replace(_in_store(report), in_quota=self._in_quota(report, workspace), in_store=in_store)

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
        if not report:
            return ""
        try:
            left = self._in_quota(report, team)
            kept = self._kept_from(report, team)
        except UnknownError:
            return ""
        needed = 1 if size is None else size
        if left is not None and left < needed:
            quota = size_text(report["teams"][team]["quota"])
            return _team_is_full(f"{team} has {size_text(left)} of {quota} left", "the team's `storage`")
        if kept and report["room"] - kept < needed:
            why = f"the last {size_text(kept)} of the object store are reserved for other teams than {team}"
            return _team_is_full(why, "`ml.volume`, if the disks have room")
        return ""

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

    def _kept_from(self, report: Json, workspace: str) -> int:
        if not report.get("reserve") or workspace not in report["teams"]:
            return 0
        artifacts = self.sizes.by_workspace()
        used = {name: team["bucket"] + artifacts[name] for name, team in report["teams"].items()}
        return kept_from(workspace, used, report["room"], report["reserve"])


def _team_is_full(why: str, limit: str) -> str:
    """Clients of all releases look for "storage is full"."""
    return (
        f"The team's storage is full: {why}. Find large runs with `mlops usage` and delete their files with "
        f"`mlops rm ID`, or ask your administrator to raise {limit}. What was logged to MLflow is freed by deleting it "
        "there, and then by the administrator's `mlops-infra ml collect`."
    )


def _in_store(report: Json) -> StoreRoom:
    return StoreRoom(None, report["room"], report.get("disk", ""), report.get("deleting_helps", True))


def _is_bookkeeping(path: str, size: int) -> bool:
    """Whether a run needs this file to end, `mlops rm` to free room, or `up` to renew a schedule."""
    if _CLIENT.fullmatch(path):
        return size <= _LARGEST_CLIENT
    found = _BOOKKEEPING.fullmatch(path)
    return found is not None and size <= (_LARGEST_LIST if found["list"] else _LARGEST_OTHER)


if __name__ == "__main__":
    print(json.dumps(Room(stored_sizes(), has_limits=True).teams()))
