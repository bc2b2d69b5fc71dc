"""A container that has ended before its program. The messages are runc's."""

import pytest

from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.jobs.failed_starts import refuse_another_start


def refuse(message, times):
    state = {"reason": "StartError", "exitCode": 128, "message": f"unable to start container process: {message}"}
    pod = {"status": {"containerStatuses": [{"name": "program", "state": {"terminated": state}}]}}
    refuse_another_start(state, [pod] * times + [{"status": {}}])


def test_a_failure_of_the_runtime_ends_a_run_only_the_third_time():
    refuse("unable to freeze: unknown", 2)
    with pytest.raises(RunError, match=r"has failed 3 times.*unable to freeze"):
        refuse("unable to freeze: unknown", 3)


def test_an_image_without_a_shell_ends_a_run_at_once():
    with pytest.raises(RunError, match="The image did not start"):
        refuse('exec: "sh": executable file not found in $PATH', 1)
