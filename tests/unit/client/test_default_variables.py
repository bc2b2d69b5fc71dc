"""The variables that all containers of runs and replicas have."""

import pytest

from mlops_infra.pod.jobs.objects import container


@pytest.mark.parametrize(("own", "value"), [({}, "0"), ({"NCCL_CUMEM_HOST_ENABLE": "1"}, "1")])
def test_nccl_avoids_the_calls_that_a_pod_may_not_make_unless_the_user_says_otherwise(own, value):
    assert {"name": "NCCL_CUMEM_HOST_ENABLE", "value": value} in container("program", "image", [], own)["env"]
