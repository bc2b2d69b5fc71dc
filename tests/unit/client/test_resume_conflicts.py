"""A resume never undoes a change to the project. The platform is a stand-in."""

import pytest

from mlops_infra.client.api import InfraError, Options

IMAGE = Options(image="debian")
SHOW = ["sh", "-c", "cat conf/a.yaml outputs/epoch"]
CHANGES = ["echo 'lr: 20' >conf/a.yaml", "echo more >>conf/a.yaml", "rm conf/a.yaml", "rm -r conf; touch conf"]


@pytest.fixture
def fail_after(platform, client, write):
    def run(script):
        write({"conf/a.yaml": "lr: 10\n"})
        first = client.run(["sh", "-c", f"{script}; echo 1 >outputs/epoch; exit 1"], IMAGE)
        platform.run_pod(first)
        return first.id

    return run


def output_of(platform, client, run):
    assert platform.run_pod(run) == 0
    return "".join(client.logs(run).values())


@pytest.mark.parametrize("script", CHANGES)
def test_a_change_on_both_sides_is_refused_until_the_user_chooses_theirs(platform, client, write, fail_after, script):
    first = fail_after(script)
    write({"conf/a.yaml": "lr: 01\n"})
    with pytest.raises(InfraError, match=rf"changed both here and in {first}: conf/a\.yaml"):
        client.run(SHOW, IMAGE, resume=first)
    assert "lr: 01\n1\n" in output_of(platform, client, client.run(SHOW, IMAGE, resume=first, overwrite=True))


def test_so_is_a_file_that_both_have_added(client, write, fail_after):
    first = fail_after("echo 1 >vocabulary")
    write({"vocabulary": "2\n"})
    with pytest.raises(InfraError, match="vocabulary"):
        client.run(SHOW, IMAGE, resume=first)


@pytest.mark.parametrize(
    ("script", "local", "expected"),
    [
        (CHANGES[0], "lr: 10\n", "lr: 20\n"),
        (CHANGES[0], "lr: 20\n", "lr: 20\n"),
        ("echo 'lr: 10' >conf/a.yaml", "lr: 0.1\n", "lr: 0.1\n"),
    ],
)
def test_a_change_on_one_side_counts(platform, client, write, fail_after, script, local, expected):
    first = fail_after(script)
    write({"conf/a.yaml": local})
    assert f"{expected}1\n" in output_of(platform, client, client.run(SHOW, IMAGE, resume=first))
