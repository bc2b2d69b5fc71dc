"""Secrets in a program's output."""

import base64
import json
import random
import signal
import subprocess
import sys
from pprint import pformat

import pytest

from mlops_infra.client.serving.masked_log import mask_log
from mlops_infra.pod import fetch, masked_program, shipping
from mlops_infra.pod.common import portable_python
from mlops_infra.pod.common.masking import mask_secrets, masked, printed_forms
from mlops_infra.pod.jobs.objects import programs

SECRET = b"ss-hunter2-ss"


@pytest.mark.parametrize("cut", range(len(SECRET) + 1))
def test_a_secret_is_masked_wherever_a_buffer_ends(cut):
    pieces = [b"s" * 4096 + SECRET[:cut], SECRET[cut:] + b"\n" + SECRET + b"-more\n"]
    assert b"".join(masked(pieces, [SECRET, SECRET + b"-more"])) == b"s" * 4096 + b"***\n***\n"


def test_a_secret_that_is_written_byte_by_byte_is_masked():
    assert b"".join(masked((bytes([byte]) for byte in b"is " + SECRET + b", yes"), [SECRET])) == b"is ***, yes"


@pytest.mark.parametrize("size", [1, 7, 13, 64, 1001])
def test_each_of_many_secrets_is_masked_at_any_place_and_across_buffers(size):
    chance = random.Random(size)
    secrets = [b"k" + chance.randbytes(20).hex()[: 7 + number % 30].encode() for number in range(300)]
    gaps = [b"k " * chance.randrange(9) + b"." * chance.randrange(1, 9) for _ in secrets]
    text = b"".join(gap + secret for gap, secret in zip(gaps, secrets, strict=True))
    pieces = (text[start : start + size] for start in range(0, len(text), size))
    assert b"".join(masked(pieces, secrets)) == b"".join(gap + b"***" for gap in gaps)


def test_a_prompt_never_waits_and_the_end_is_not_lost():
    pieces = masked([b"pass", b"." * 4096 + b"ss-"], [SECRET], is_interactive=True)
    assert list(pieces) == [b"pass", b"." * 4096, b"ss-"]


@pytest.mark.parametrize("printed", [repr, json.dumps, lambda key: '"' + key.replace("\n", "\r\n") + '"'])
@pytest.mark.parametrize("key", ['{\n  "name": "\u00e4",\n  "private_key": "first\\nsecond"\n}', "ada\nhunter2"])
def test_a_secret_of_several_lines_is_masked_whole(key, printed):
    assert mask_secrets(printed(key).encode(), printed_forms([key.encode()]))[1:-1] == b"***"


PRINTED = {
    "repr": repr,
    "bytes": lambda key: repr(key.encode()),
    "JSON": json.dumps,
    "JSON in UTF-8": lambda key: json.dumps(key, ensure_ascii=False),
    "JSON in a dictionary": lambda key: repr({"all": json.dumps({"key": key, "other": "'"})}),
    "JSON in JSON": lambda key: json.dumps(json.dumps({"key": key})),
    "pprint": lambda key: pformat({"key": key}, width=60),
    "a terminal": lambda key: key.replace("\n", "\r\n"),
}


@pytest.mark.parametrize("printed", PRINTED)
@pytest.mark.parametrize(
    "key",
    [
        "-----BEGIN-----\n" + "hunter2" * 9 + "\n" + "0" * 50 + "hunter2\n-----END-----",
        '{\n  "name": "\u00e4",\n  "private_key": "hunter2\\nhunter2"\n}',
        "p\"a's\\w\u00f6rd-hunter2",
        "it's hunter2",
    ],
    ids=["PEM", "JSON", "quotes", "apostrophe"],
)
def test_a_secret_is_masked_however_python_prints_it(key, printed):
    text = PRINTED[printed](key).encode()
    assert b"hunter2" in text and b"hunter2" not in mask_secrets(text, printed_forms([key.encode()]))


@pytest.fixture(scope="module")
def volumes(tmp_path_factory):
    """A folder with our programs, and with the Python that a replica's init container has copied."""
    folder = tmp_path_factory.mktemp("volumes")
    (folder / shipping.KEY).write_bytes(base64.b64decode(programs()["binaryData"][shipping.KEY]))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(shipping, "ARCHIVE", str(folder / shipping.KEY))
        patch.setattr(portable_python, "FOLDER", str(folder / "python"))
        patch.setattr(sys, "pycache_prefix", str(folder / "compiled"))
        fetch._copy_python()
    return folder


@pytest.fixture(params=[False, True], ids=["the platform's image", "another image"])
def start(request, volumes, tmp_path):
    """Starts a command as a replica's container does."""
    # A project may have a module with the name of one of Python's.
    (tmp_path / "subprocess.py").write_text("raise ImportError")
    variables = {"TOKEN": SECRET.decode(), "SHORT": "ab", "PYTHONPATH": str(tmp_path), "PATH": "/usr/bin:/bin"}

    def started(*command):
        container = {"command": command, "volumeMounts": []}
        spec = {"containers": [container], "initContainers": [{"volumeMounts": []}], "volumes": []}
        mask_log(spec, ["TOKEN", "SHORT", "UNSET"], has_other_image=request.param)
        words = container["command"]
        places = {
            "/cache": volumes,
            shipping.ARCHIVE: volumes / shipping.KEY,
            portable_python.FOLDER: volumes / "python",
            "/usr/local/bin/python3": sys.executable,
        }
        for place, stand_in in places.items():
            words = [word.replace(place, str(stand_in)) for word in words]
        return subprocess.Popen(words, env=variables, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    return started


@pytest.mark.parametrize(
    ("script", "output", "code"),
    [
        ("echo $TOKEN $SHORT; printf $TOKEN >/dev/stderr; exit 3", b"*** ab\n***", 3),
        ("seq 200000; kill -KILL $$", b"".join(b"%d\n" % number for number in range(1, 200001)), 137),
        ("echo left; (while echo >&2; do sleep 0.1; done) & exit 1", b"left", 1),
    ],
    ids=["secret", "killed", "a process stays behind"],
)
def test_a_replica_ends_as_its_program_does_and_logs_all_but_the_secrets(start, script, output, code):
    with start("sh", "-c", script) as replica:
        assert (replica.stdout.read().strip(), replica.wait()) == (output.strip(), code)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGUSR1])
def test_the_program_of_a_replica_gets_its_signals(start, number):
    with start("sh", "-c", "trap 'echo ending; exit 0' TERM USR1; echo ready; while sleep 0.05; do :; done") as replica:
        assert replica.stdout.readline() == b"ready\n"
        replica.send_signal(number)
        assert (replica.stdout.read(), replica.wait()) == (b"ending\n", 0)


def test_the_program_gets_the_variables_of_the_container_and_no_others(start):
    with start("env") as replica:
        names = {line.partition(b"=")[0] for line in replica.stdout}
    assert names == {b"TOKEN", b"SHORT", b"PYTHONPATH", b"PATH"}


def test_a_missing_program_is_named(start):
    with start("uvicron") as replica:
        assert replica.stdout.read() == b"mlops: uvicron cannot be started: No such file or directory\n"
        assert replica.wait() == 127


def test_the_termination_message_is_masked(tmp_path, monkeypatch):
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    message = tmp_path / "termination-log"
    message.write_bytes(b"no login with " + SECRET)
    assert masked_program.run(["false"], [SECRET], message) == 1
    assert message.read_bytes() == b"no login with ***"
