"""Tells how to narrow the rights to images and buckets that a platform from release 0.5 or earlier has kept.

A key that cluster.yaml names is somebody's decision, and gets no warning.
"""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.common.text import some_of
from mlops_infra.migrations.private_images import awaits_catalogue
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["wide_rights"]


def wide_rights(cluster: Cluster) -> Iterator[PreflightFinding]:
    """Yields a warning for each right that lets one team read or harm what is another's."""
    if cluster.ml.registry:
        yield from _of_images(cluster)
    if cluster.ml.has_object_store:
        yield from _of_buckets(cluster)


def _of_images(cluster: Cluster) -> Iterator[PreflightFinding]:
    ml = cluster.ml
    if awaits_catalogue(cluster):
        brief = "the teams' images are not private yet, because the registry has not listed all that exist"
        remedy = "run `mlops-infra up` again when it works, or name those that other teams need in `ml.shared_images`"
        yield PreflightFinding("", "warn", brief, "", remedy)
    elif ml.shared_images is None and (earlier := ml.running.earlier_images):
        brief = f"every team can still pull all tags of {some_of(earlier)}, from before a team's images were private"
        remedy = "name those that other teams need in `ml.shared_images`, or write `shared_images: []`"
        yield PreflightFinding("", "warn", brief, "", remedy)
    writers = [team for team in cluster.team_names if team in ml.image_writers]
    if len(writers) > 1 and "image_writers" not in ml.model_fields_set:
        brief = f"{some_of(writers)} can replace and delete common images, also those that another team runs"
        remedy = "have them push to TEAM/NAME, and then write `ml.image_writers: []`"
        yield PreflightFinding("", "warn", brief, "", remedy)


def _of_buckets(cluster: Cluster) -> Iterator[PreflightFinding]:
    ml = cluster.ml
    shared = [bucket for bucket in ml.buckets if len({*ml.bucket_writers.get(bucket, ())} & {*cluster.team_names}) > 1]
    if shared and "bucket_writers" not in ml.model_fields_set:
        brief = f"teams can overwrite and delete each other's objects in {some_of(shared)} of `ml.buckets`"
        # The key replaces the writers of all buckets, so the example has to show them all.
        example = ", ".join(f"{bucket}: [TEAM]" for bucket in ml.buckets)
        remedy = f"name only the teams that must write: `ml.bucket_writers: {{{example}}}`"
        yield PreflightFinding("", "warn", brief, "", remedy)
    if len(cluster.teams) > 1 and not ml.team_reserve and "team_reserve" not in ml.model_fields_set:
        brief = "one team can fill the object store, and so stop the saves of the others"
        remedy = "set `ml.team_reserve: 10`, if `mlops-infra ml status` shows that a tenth of the store is free"
        yield PreflightFinding("", "warn", brief, "", remedy)
