"""Secrets in a program's output."""

import pytest

from mlops_infra.pod.common.masking import masked

SECRET = b"ss-hunter2-ss"


@pytest.mark.parametrize("cut", range(len(SECRET) + 1))
def test_a_secret_is_masked_wherever_a_buffer_ends(cut):
    pieces = [b"s" * 4096 + SECRET[:cut], SECRET[cut:] + b"\n" + SECRET + b"-more\n"]
    assert b"".join(masked(pieces, [SECRET, SECRET + b"-more"])) == b"s" * 4096 + b"***\n***\n"


def test_a_prompt_never_waits_and_the_end_is_not_lost():
    assert list(masked([b"pass", b"." * 4096 + b"ss-"], [SECRET])) == [b"pass", b"." * 4096, b"ss-"]
