"""What the agent of a release does instead of running a program."""

from __future__ import annotations

import os
from dataclasses import dataclass

from mlops_infra.pod.common.environment import CODE
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.wait_for_platform import Waiting
from mlops_infra.pod.contract.order import Rollout
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.install.advice import (
    explain_rejection,
)
from mlops_infra.pod.install.installation import Installed
from mlops_infra.pod.node_cache.source import digest_of_data
from mlops_infra.pod.node_cache.weights import copy_weights
from mlops_infra.pod.saving.results_lifecycle import Keeping
from mlops_infra.pod.saving.withheld import secrets_in_logs
from mlops_infra.pod.serving.content import digest_of_files


@dataclass(frozen=True)
class Releasing:
    """The pod of a release, which has the code and the environment of the new version."""

    recipe: Recipe
    job: Job
    tracking: Tracking
    waiting: Waiting
    log: Log

    def release(self, rollout: Rollout, keeping: Keeping, installed: Installed | None, files: str) -> None:
        """Rolls the version out. `files` is the digest of its code."""
        # Each run would wait for these imports.
        from mlops_infra.pod.jobs.stored_weights import StoredWeights
        from mlops_infra.pod.serving.release import Release

        deployment = rollout.serving["deployments"]["metadata"]["name"]
        if copies := StoredWeights.of_release(self.recipe.weights, deployment, self.job, self.log.say):
            self.waiting.when_possible(lambda: copies.prepare_copy(self.tracking))
        if weights := self.recipe.weights:
            self.waiting.when_possible(lambda: copy_weights(weights, self.log.say, self.job.stopping))
        if self.recipe.resumes:
            keeping.note_code()
            keeping.restore(self.waiting, self.tracking)
            # Not the run's id: another training may write the same model.
            files += digest_of_files(CODE, keeping.restored_files)
        secrets = secrets_in_logs(self.recipe, os.environ)
        release = Release(rollout, self.job, self.tracking, self.waiting, self.log, secrets=secrets)
        urls = [url for url in self.recipe.data.values() if not weights or url != weights.url]
        data = self.waiting.when_possible(lambda: {url: digest_of_data(url, os.environ) for url in urls})
        if copies:
            self.waiting.when_possible(copies.keep_copy)
        try:
            release.roll_out(installed or Installed({}), files, data, is_model=bool(self.recipe.model))
        except RunError as error:
            if advice := explain_rejection(error.problem, self.recipe, has_packages=bool(installed)):
                error.remedy = advice.remedy
            raise
        finally:
            if copies:
                copies.drop_unserved(deployment)
        if copies:
            copies.delete_displaced(deployment)
