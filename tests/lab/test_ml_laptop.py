"""A project with the habits of a laptop: a .env, a script from Windows, and a line of a crontab."""

import pytest

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.covers("client/project", "client/runs/timetable.py"),
    pytest.mark.independent,
]


@pytest.fixture(scope="module")
def lab(one_node):
    return one_node


def test_a_script_from_windows_gets_the_values_of_an_env_file(lab, ada):
    (ada.folder / ".env").write_bytes("KEY=s3cr3t\r\nMLFLOW_TRACKING_URI=mlruns\r\n".encode("utf-16"))
    (ada.folder / "train.sh").write_bytes(b'#!/bin/bash\r\nset -e\r\necho "${#KEY} letters"\r\n')
    assert "--env-file" in ada("run", "--dry-run", "--", "./train.sh").stderr
    assert ada("run", "--env-file", ".env", "--", "./train.sh").stdout.endswith("6 letters\n")
    assert "s3cr3t" not in lab.kubectl("get pods,jobs -A -l mlops/id -o json")


def test_kubernetes_takes_a_week_that_ends_with_seven(ada):
    ada.write("train.py", "print(1)")
    # Even a dry run shows the CronJob to the API.
    ada("run", "--dry-run", "--name", "weekend", "--every", "0 3 * * 5-7", "--", "python", "train.py")
