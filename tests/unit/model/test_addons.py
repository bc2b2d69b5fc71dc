"""Checks of storage, metrics and monitoring in cluster.yaml."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.app.site.effective_config import effective
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.sections.units import seconds_of, size_of

HOOK = {"name": "team", "webhook": {"url": "http://10.0.0.9:9095/alerts"}}


def document(**sections: Any) -> str:
    hosts = {
        "lb": [{"name": "lb-1", "address": "10.0.0.1"}],
        "masters": [{"name": "m1", "address": "10.0.1.1"}],
        "workers": [{"name": "w1", "address": "10.0.2.1"}],
    }
    return json.dumps({"name": "demo", "ssh": {"user": "a"}, "hosts": hosts, **sections}, indent=1)


def said(**sections: Any) -> str:
    """All errors and warnings about these sections."""
    try:
        problems = load_text(document(**sections), Path("cluster.yaml")).warnings
    except ConfigProblems as error:
        problems = error.problems
    return "\n".join(f"{p.path} {p.message}" for p in problems)


def monitoring(**parts: Any) -> dict[str, Any]:
    return {"monitoring": {"enabled": True, "receivers": [HOOK], **parts}, "storage": {"class": "local-path"}}


def test_a_complete_section_has_no_warning() -> None:
    assert "monitoring" not in said(**monitoring())
    assert "storage" not in said(**monitoring())


def test_missing_receivers_give_a_warning() -> None:
    assert "nobody is notified" in said(**monitoring(receivers=[]))
    only_watchdog = [{**HOOK, "watchdog": True}]
    assert "nobody is notified" in said(**monitoring(receivers=only_watchdog))
    assert "nobody is notified" not in said(**monitoring())


def test_disabled_components_give_no_warning() -> None:
    assert "monitoring" not in said(monitoring={"enabled": False}, storage={"class": "none"})


def test_a_missing_storage_class_gives_a_warning() -> None:
    found = said(monitoring={"enabled": True, "receivers": [HOOK]}, storage={"class": "none"})
    assert "storage.class" in found
    assert "loses all samples" in found


def test_duplicate_node_ports_are_errors() -> None:
    assert "port 32624 is already used by `lb.ingress.http_node_port`" in said(
        **monitoring(grafana={"node_port": 32624})
    )
    both = monitoring(grafana={"node_port": 30901}, prometheus={"node_port": 30901})
    assert "port 30901 is already used by `monitoring.prometheus.node_port`" in said(**both)


def test_duplicate_receivers_and_receivers_without_a_channel_are_errors() -> None:
    assert "two receivers have the name `team`" in said(**monitoring(receivers=[HOOK, HOOK]))
    assert "at least one of `email`" in said(**monitoring(receivers=[{"name": "team"}]))


def test_mail_user_and_password_are_required_together() -> None:
    mail = {"to": ["a@example.com"], "sender": "b@example.com", "smarthost": "mail:587", "user": "b"}
    assert "must be set together" in said(**monitoring(receivers=[{"name": "team", "email": mail}]))
    mail["password"] = {"env": "X"}
    assert "must be set together" not in said(**monitoring(receivers=[{"name": "team", "email": mail}]))


@pytest.mark.parametrize(
    ("parts", "words"),
    [
        ({"prometheus": {"retention": "15 days"}}, "not a time such as"),
        ({"prometheus": {"volume": "10GB"}}, "not a size such as"),
        ({"alert_delay": 0}, "alert_delay"),
        ({"receivers": [{"name": "x", "email": {"to": ["ops"], "sender": "a@b.c", "smarthost": "m:25"}}]}, "`ops`"),
        ({"receivers": [{"name": "x", "email": {"to": ["o@b.c"], "sender": "a@b.c", "smarthost": "m"}}]}, "its port"),
    ],
)
def test_invalid_values_are_reported_with_their_position(parts: dict[str, Any], words: str) -> None:
    assert words in said(**monitoring(**parts))


def test_a_key_in_clear_text_gives_a_warning_and_is_never_shown() -> None:
    slack = {"name": "chat", "slack": {"url": "https://hooks.example/T0/s3cret"}}
    found = said(**monitoring(receivers=[HOOK, slack]))
    assert "monitoring.receivers[1].slack.url" in found
    assert "s3cret" not in found
    assert "clear text" not in said(**monitoring())


def test_config_show_prints_the_key_class() -> None:
    cluster = load_text(document(storage={"class": "nfs"}), Path("cluster.yaml")).cluster
    assert effective(cluster)["storage"]["class"] == "nfs"
    assert cluster.storage.claimed == "nfs"
    assert not cluster.storage.is_ours


def test_a_misspelled_key_gets_a_suggestion() -> None:
    with pytest.raises(ConfigProblems) as wrong:
        load_text(document(storage={"clas": "nfs"}), Path("cluster.yaml"))
    assert "did you mean `class`?" in str(wrong.value.problems[0].hint)


def test_times_and_sizes_are_converted() -> None:
    assert (seconds_of("36h"), seconds_of("15d"), size_of("10Gi")) == (129600, 1296000, 10 * 2**30)


def test_unsupported_versions_of_traefik_are_errors() -> None:
    chosen = {"ingress": {"controller": "traefik"}}
    assert "cannot replace" not in said(**chosen) and "ingress-nginx" not in said(**chosen)
    assert "raefik" not in said(**chosen, versions={"traefik": "3.7.23"})
    for version in ("3.6.1", "4.0.0"):
        assert f"Traefik {version} cannot replace ingress-nginx" in said(**chosen, versions={"traefik": version})
        assert "Traefik" not in said(ingress={"controller": "nginx"}, versions={"traefik": version})
