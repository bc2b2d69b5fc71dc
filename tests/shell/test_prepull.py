"""The start of the pull in the background, with a stand-in for systemd-run that runs its command at once."""

from __future__ import annotations

import pytest
from sandbox import needs_root

from mlops_infra.phases.passes.prepull import Prepull

pytestmark = [needs_root, pytest.mark.parametrize("sandbox", ["dash"], indirect=True)]
PULL = Prepull("#!/bin/sh\ntouch /tmp/pulled\n", "/tmp/started")


def install(sandbox, systemd_run):
    sandbox.run("mount -t tmpfs -o noexec tmpfs /run; rm -f /etc/kubernetes/kubelet.conf")
    for name, text in {"systemctl": "exit 3", "systemd-run": systemd_run}.items():
        path = f"/usr/local/sbin/{name}"
        assert sandbox.exchange(f"cat >{path} && chmod +x {path}", f"#!/bin/sh\n{text}\n".encode()).rc == 0


def test_images_are_pulled_where_nothing_in_run_may_be_executed(sandbox):
    install(sandbox, 'while [ "${1#--}" != "$1" ]; do shift; done; exec "$@"')
    sandbox.converge(PULL)
    assert sandbox.run("ls /tmp/pulled") == "/tmp/pulled\n"


def test_a_start_that_failed_is_not_done(sandbox):
    install(sandbox, "echo 'Failed to connect to bus'; exit 1")
    assert "Failed to connect to bus" in sandbox.send(sandbox.batch(sandbox.diff(PULL))).failure.output
    assert sandbox.diff(PULL) is not None
