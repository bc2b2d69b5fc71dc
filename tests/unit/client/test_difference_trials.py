"""The bound for a gross difference, on scikit-learn's data sets. `pytest -s` prints the table of the reference."""

import json
import os
import random
import subprocess
from pathlib import Path

import pytest

from local_replica import python_for_models
from mlops_infra.pod.serving.answer_rows import paired_rows
from mlops_infra.pod.serving.differences import compare

pytestmark = pytest.mark.tools


@pytest.fixture(scope="module")
def trials():
    python = python_for_models()
    one_thread = os.environ | {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
    return json.loads(
        subprocess.check_output([python, Path(__file__).with_name("retrained_models.py")], env=one_thread)
    )


def rejected_share(trials, kind, count):
    chance = random.Random(0)
    draws = 200 // count if count else 1
    verdicts = []
    for trial in trials:
        pairs = paired_rows(*(json.dumps({"predictions": trial[name]}).encode() for name in ("served", kind)))
        verdicts += (compare(chance.sample(pairs, count or len(pairs)), set()).is_gross for _ in range(draws))
    return sum(verdicts) / len(verdicts)


@pytest.mark.parametrize("output", ["classes", "probabilities", "numbers"])
def test_retrainings_pass_and_broken_models_do_not(trials, output):
    own = [trial for trial in trials if trial["output"] == output]
    rejected = {
        kind: {count: rejected_share(own, kind, count) for count in (2, 5, 20, None)}
        for kind in ("retrained", "swapped", "inverted")
    }
    print(output, rejected)  # noqa: T201
    assert max(rejected["retrained"].values()) < 0.01 and rejected["retrained"][None] == 0
    for kind in ("swapped", "inverted"):
        assert rejected[kind][None] == 1 and rejected[kind][20] > 0.9
