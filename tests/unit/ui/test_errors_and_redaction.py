"""Error messages, colours, and the masking of secrets."""

from __future__ import annotations

import io

import pytest

from mlops_infra.core import Secret
from mlops_infra.errors import InfraError
from mlops_infra.terminal.console import Style, style_for
from mlops_infra.terminal.errors import compose, show
from mlops_infra.terminal.redact import Redactor, redact


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_empty_parts_of_an_error_are_left_out() -> None:
    assert compose(InfraError("it broke"), Style()) == "error: it broke"


def test_colours_need_a_terminal_and_no_no_color(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    assert style_for(Terminal()).colour
    assert not style_for(io.StringIO()).colour
    monkeypatch.setenv("COLUMNS", "100")
    assert (style_for(Terminal()).room, style_for(io.StringIO()).room) == (100, None)
    monkeypatch.setenv("NO_COLOR", "1")
    assert not style_for(Terminal()).colour


@pytest.mark.parametrize(
    "secret",
    [
        "abcdef.0123456789abcdef",
        "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJrdWJlcm5ldGVz.c2lnbmF0dXJlLW9mLWl0",
        "-----BEGIN RSA PRIVATE KEY-----\nMIIabc\n-----END RSA PRIVATE KEY-----",
        "--certificate-key " + "a1" * 32,
        "client-key-data: TUlJRW93SUJBQUtDQVFFQQ==",
    ],
)
def test_secrets_of_known_formats_are_masked(secret: str) -> None:
    shown = redact(f"said: {secret} end")
    assert secret.rsplit(maxsplit=1)[-1] not in shown
    assert shown.endswith(" end")


def test_ordinary_text_is_unchanged() -> None:
    text = "containerd 1.7.27 on m1 (10.110.190.31): sha256 " + "a1" * 32
    assert redact(text) == text


def test_learned_secrets_are_masked_unless_very_short() -> None:
    redactor = Redactor()
    redactor.learn(Secret("hunter2!"))
    redactor.learn(Secret("a"))
    assert redactor("pw hunter2! a") == "pw ******** a"


def test_an_error_shows_no_secret_of_a_known_format() -> None:
    out = io.StringIO()
    show(InfraError("kubeadm failed", details="token abcdef.0123456789abcdef"), err=out)
    assert "0123456789abcdef" not in out.getvalue()
