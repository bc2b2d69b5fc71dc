"""The threads that copy between a forwarded channel and its socket. The channel is a stand-in."""

import threading
from types import SimpleNamespace

import pytest
from paramiko import SSHException

from mlops_infra.transport.forward import forwarded


@pytest.mark.parametrize("error", [EOFError, OSError, SSHException])
def test_a_channel_whose_connection_has_just_ended_is_closed_quietly(error, monkeypatch):
    def fail(*_):
        raise error

    failures = []
    monkeypatch.setattr(threading, "excepthook", failures.append)
    channel = SimpleNamespace(recv=lambda _: b"", shutdown=fail, close=fail)
    transport = SimpleNamespace(open_channel=lambda *_, **__: channel)
    before = set(threading.enumerate())
    with forwarded(transport, "127.0.0.1", 9, timeout=60) as near:
        assert near.recv(1) == b""
    for thread in set(threading.enumerate()) - before:
        thread.join()
    assert failures == []
