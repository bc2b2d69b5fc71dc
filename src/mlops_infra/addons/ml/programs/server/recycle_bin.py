"""Decides which of the things in MLflow's bin go for good, and which come back because something names them."""

from collections.abc import Container, Iterable, Sequence
from typing import NamedTuple

from mlops_infra.pod.contract.model_sources import names_in

RUNS, MODELS, EXPERIMENTS = KINDS = ("runs", "models", "experiments")


class Record(NamedTuple):
    """A run, a logged model or an experiment that is deleted, or whose experiment is.

    `alias` is RUN/NAME for a model that a run has logged.
    """

    kind: str
    id: str
    workspace: str
    experiment: str
    is_deleted: bool
    location: str = ""
    alias: str = ""

    def is_among(self, names: set[str]) -> bool:
        """Whether one of these results of `names_in` stands for it."""
        aliases = (name for name in names_in(self.alias) if "/" in name)
        return self.kind != EXPERIMENTS and not names.isdisjoint((self.id.removeprefix("m-"), *aliases))


def going_records(
    records: Sequence[Record], names: set[str], used_experiments: Iterable[str], shown: Container[str] | None
) -> list[Record]:
    """Returns the deleted records that nothing names. After a plan, only those whose ids it has `shown` can go."""
    going = {
        record
        for record in records
        if record.is_deleted and not record.is_among(names) and (shown is None or record.id in shown)
    }
    kept = set(used_experiments)
    # An experiment takes all its records with it. MLflow marks its runs as deleted, but not its models.
    for record in set(records) - going:
        if record.kind == RUNS or record.is_deleted or record.is_among(names):
            kept.add(record.experiment)
    return [record for record in records if record in going and (record.kind != EXPERIMENTS or record.id not in kept)]
