"""The line that `mlops ssh --config` adds to ~/.ssh/config."""

import shutil
import subprocess

import pytest

from mlops_infra.client.runs.ssh import include


@pytest.mark.skipif(not shutil.which("ssh"), reason="OpenSSH's client reads the result")
@pytest.mark.parametrize("before", [b"User ada", b"# caf\xe9\r\nHost *\r\n  User ada\r\n", b"Match all\nUser ada\n"])
def test_ssh_finds_the_entry_and_keeps_the_other_settings(tmp_path, before):
    (folder := tmp_path / "Application Support [1]").mkdir()
    (folder / "entry").touch(0o600)
    (folder / "entry").write_text("Host mlops-1\n  User mlops\n")
    (tmp_path / "dotfile").write_bytes(before)
    (config := tmp_path / "config").symlink_to("dotfile")
    for _ in range(2):
        include(config, folder)
    assert config.is_symlink() and config.read_bytes().partition(b"\n")[2] == before
    for host, user in (("mlops-1", "mlops"), ("other", "ada")):
        assert f"user {user}\n" in subprocess.check_output(["ssh", "-GTF", config, host], text=True)
