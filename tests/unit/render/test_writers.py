"""A value that a language would read as more than itself is written so that it does not, or refused."""

from pathlib import Path

import pytest

from all_templates import templates
from mlops_infra.errors import ConfigError
from mlops_infra.render import render
from mlops_infra.render.writers import comment_text, haproxy_word, plain_text, systemd_value

BREAKS = ("a\nb", "a\rb", "a\0b", "a\x85b", "a\u2028b")


@pytest.mark.parametrize("value", BREAKS)
@pytest.mark.parametrize("writer", [haproxy_word, systemd_value, comment_text, plain_text])
def test_a_line_break_is_refused_everywhere(writer: object, value: str) -> None:
    assert callable(writer)
    with pytest.raises(ConfigError):
        writer(value)


@pytest.mark.parametrize("value", ["a b", "a#b", "a: b", "{a}", "a;b", "'a'", '"a"', "a\\b", "$a", "`a`", "&a", "!a"])
def test_a_language_without_a_writer_takes_plain_words_alone(value: str) -> None:
    with pytest.raises(ConfigError):
        plain_text(value)


def test_a_value_of_cluster_yaml_cannot_add_a_setting_to_keepalived() -> None:
    host = {"name": "lb-1", "node_address": "10.0.0.1"}
    values = {"host": host, "peers": [], "router_id": 51, "priority": 150, "address": "10.0.0.9"}
    assert "interface eth0.100\n" in render("keepalived/keepalived.conf.j2", interface="eth0.100", **values)
    with pytest.raises(ConfigError):
        render("keepalived/keepalived.conf.j2", interface="eth0}\n}", **values)


@pytest.mark.parametrize("calendar", ["Mon..Fri *-*-* 02:00:00 Europe/Berlin", "*-02~03 00:00", "hourly"])
def test_a_calendar_is_written_as_it_is(calendar: str) -> None:
    assert f"\nOnCalendar={calendar}\n" in render("backup/backup.timer.j2", calendar=calendar, delay="15min")


def test_a_percent_sign_is_no_specifier_of_systemd() -> None:
    """systemd would put in a directory for %h."""
    assert systemd_value("50%h") == "50%%h"


@pytest.mark.parametrize("value", ["a;b", "a\\", '"a', "'a", "$a"])
def test_what_systemd_reads_as_quoting_is_refused(value: str) -> None:
    with pytest.raises(ConfigError):
        systemd_value(value)


def test_every_template_names_its_language() -> None:
    """Another ending needs a writer, or values that `plain_text` takes."""
    endings = {Path(name.removesuffix(".j2")).suffix for name in templates("*.j2")}
    assert endings == {".sh", ".cfg", ".conf", ".nft", ".service", ".timer", ".yaml", ".yml"}
