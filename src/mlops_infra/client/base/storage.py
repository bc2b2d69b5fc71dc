"""The room for a team's results, and who uses it. MLflow's server keeps these sums."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.client.base.failures import explaining
from mlops_infra.client.base.session import Session
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import UnreachableError
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.formats import known_fields
from mlops_infra.pod.contract.store_room import ASK_FOR_ROOM, USAGE_ROUTE


@dataclass(frozen=True, slots=True)
class RunSize:
    """The bytes of a run with its models. `id` is empty unless `mlops` has started it."""

    id: str
    mlflow_run: str
    name: str
    person: str
    deleted: bool
    bytes: int


@dataclass(frozen=True, slots=True)
class Storage:
    """All numbers are bytes. `in_quota` and `in_store` are what results can still take, or None without that limit."""

    in_quota: int | None
    in_store: int | None
    quota: int | None
    bucket: int | None
    artifacts: int
    people: dict[str, int]
    largest_runs: list[RunSize]
    disk: str = ""
    """The node whose disk limits `in_store`. It is empty if the store's own limit does."""
    deleting_helps: bool = True
    """False if other files than the store's fill that disk."""

    @property
    def shares(self) -> list[tuple[str, int]]:
        """The bytes of each person, and those of nobody. They add up to `artifacts`."""
        shares = [(person or "(unknown)", size) for person, size in self.people.items()]
        if (rest := self.artifacts - sum(self.people.values())) > 0:
            shares.append(("(code, served versions and others)", rest))
        return shares

    @property
    def notices(self) -> list[str]:
        """What the figures alone do not tell."""
        notices = []
        if self.in_quota is None and self.quota is not None:
            notices.append(f"The quota of {size_text(self.quota)} limits only the bucket.")
        if self.is_disk_full:
            notices.append(f"The object store has no room, because the disk is full on {self.disk}.")
            if not self.deleting_helps:
                notices.append(ASK_FOR_ROOM)
        return notices

    @property
    def is_disk_full(self) -> bool:
        return self.in_store == 0 and bool(self.disk)


@explaining()
def storage_of(session: Session) -> Storage:
    session.refuse_old_platform()
    try:
        answer = session.tracking.server.call("GET", USAGE_ROUTE)
    except RequestError as error:
        if error.status == 503:
            remedy = "Try again in a minute, or ask your administrator to run `mlops-infra doctor`."
            raise UnreachableError(f"Storage usage is unavailable: {error.message}", remedy=remedy) from None
        raise
    answer["largest_runs"] = [RunSize(**known_fields(run, RunSize)) for run in answer["largest_runs"]]
    return Storage(**known_fields(answer, Storage))
