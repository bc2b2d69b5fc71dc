"""Logins of mirrors: stored where only root can read them, and never shown."""

from __future__ import annotations

import tomllib
from base64 import b64encode

import pytest

from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.sections.mirrors import AptMirror
from mlops_infra.phases.host.mirror_logins import apt_logins
from mlops_infra.phases.host.runtime import hosts_toml, registry_file
from mlops_infra.resources import File, Missing

MIRRORS = (
    AptMirror(url="http://mirror.example.com:8080/{codename}", key_file="key.asc"),
    AptMirror(name="other", url="https://open.example.com/apt", key_file="key.asc"),
)
LOGINS = {"mirror.example.com:8080": Secret("robot:hunter:2")}


def test_apt_reads_the_login_from_a_file_of_root() -> None:
    file = apt_logins(MIRRORS, LOGINS)
    assert isinstance(file, File)
    assert (file.path, file.mode, file.sensitive) == ("/etc/apt/auth.conf.d/mlops-infra.conf", 0o600, True)
    # Without the protocol apt would send the login to https addresses only (apt_auth.conf(5)).
    assert "machine http://mirror.example.com:8080 login robot password hunter:2\n" in str(file.content)
    assert "open.example.com" not in str(file.content)


def test_without_a_login_the_file_is_removed() -> None:
    assert apt_logins(MIRRORS, {}) == Missing("/etc/apt/auth.conf.d/mlops-infra.conf")


def test_a_password_that_apt_cannot_read_is_refused() -> None:
    with pytest.raises(ConfigError, match="contains a space") as caught:
        apt_logins(MIRRORS, {"mirror.example.com:8080": Secret("robot:hunter 2")})
    assert "hunter" not in str(caught.value)


def test_containerd_sends_the_login_to_the_mirror_only() -> None:
    mirror = "http://mirror.example.com:8080/v2/docker.io"
    found = tomllib.loads(hosts_toml("docker.io", mirror, Secret("robot:hunter2")))
    token = b64encode(b"robot:hunter2").decode()
    assert found["host"] == {
        mirror: {
            "capabilities": ["pull", "resolve"],
            "override_path": True,
            "header": {"authorization": f"Basic {token}"},
        }
    }
    assert "header" not in found


@pytest.mark.parametrize(("logins", "mode"), [(LOGINS, 0o600), ({}, 0o644)])
def test_a_registry_file_with_a_login_is_for_root_alone(logins: dict[str, Secret], mode: int) -> None:
    file = registry_file("docker.io", "http://mirror.example.com:8080/v2/docker.io", logins)
    assert (file.mode, file.sensitive) == (mode, bool(logins))
