"""Which text each key of cluster.yaml accepts: every text field has a type or a stated reason for any text."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, Literal, NewType, get_args, get_origin

import pytest
from pydantic import AfterValidator, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems, Problem
from mlops_infra.model.schema import _all_sections
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import AnyText

BASE = {"name": "demo", "ssh": {"user": "a"}, "hosts": {"masters": [{"name": "m1", "address": "10.0.0.1"}]}}
HOSTILE = ("$(id)", "`id`", ";id", '"', "|id", "<a", "\n", "\nid", "\x1b[2J", "\x85", " $(id)")
"""Text that a shell, a systemd unit or a configuration file would interpret, appended to valid values."""


def text_types(annotation: Any, metadata: tuple[Any, ...] = ()) -> Iterator[tuple[Any, tuple[Any, ...]]]:
    """Each `str` (or Any) in an annotation, with its metadata. Names of files and variables have separate types."""
    if get_origin(annotation) is Annotated:
        inner, *more = get_args(annotation)
        yield from text_types(inner, (*metadata, *more))
    elif annotation in (str, Any):
        yield annotation, metadata
    elif get_origin(annotation) is not Literal and not isinstance(annotation, NewType):
        parts = [part for part in get_args(annotation) if part is not Ellipsis]
        # A reason given for a mapping is the reason for what it contains.
        reasons = tuple(m for m in metadata if isinstance(m, AnyText))
        for part in parts:
            yield from text_types(part, reasons)


def fields() -> list[tuple[str, Any, tuple[Any, ...]]]:
    found = []
    for section in _all_sections(Section):
        if section.__module__.startswith("mlops_infra."):
            for key, info in section.file_keys().items():
                found += [
                    (f"{section.__name__}.{key}", kind, metadata)
                    for kind, metadata in text_types(info.annotation, (*info.metadata, info))
                ]
    return found


FIELDS = fields()
TYPED = [(name, metadata) for name, _, metadata in FIELDS if not any(isinstance(m, AnyText) for m in metadata)]


def test_every_text_field_has_a_type_or_a_reason_to_accept_any_text() -> None:
    free = [
        name for name, _, metadata in FIELDS
        if not any(isinstance(m, AfterValidator) or (isinstance(m, AnyText) and m.reason) for m in metadata)
    ]  # fmt: skip
    assert len(FIELDS) > 80
    assert free == [], "give it a type of model/sections/values.py, or Annotated[str, AnyText(reason)]"


def test_each_type_accepts_its_example_and_refuses_text_of_another_language() -> None:
    wrong = []
    for name, metadata in TYPED:
        examples = [
            text for m in metadata if isinstance(m, FieldInfo) and isinstance(m.json_schema_extra, dict)
            for text in m.json_schema_extra["examples"]
        ]  # fmt: skip
        check = TypeAdapter(Annotated[str, *(m for m in metadata if not isinstance(m, FieldInfo))]).validate_python
        if not examples or [check(text) for text in examples] != examples:
            wrong.append((name, "has no valid example"))
            continue
        for text in HOSTILE:
            try:
                accepted = check(examples[0] + text)
            except ValidationError:
                continue
            # The comment behind an SSH key is cut.
            if accepted != examples[0]:
                wrong.append((name, accepted))
    assert wrong == []


def problems(**sections: Any) -> list[Problem]:
    try:
        load_text(json.dumps(BASE | sections, indent=1), Path("cluster.yaml"))
    except ConfigProblems as error:
        return list(error.problems)
    return []


@pytest.mark.parametrize(
    ("sections", "path"),
    [
        ({"mirrors": {"registries": {"docker.io": "http://10.0.0.5:5000/$(id)"}}}, "mirrors.registries.docker.io"),
        ({"mirrors": {"registries": {"../../cron.d": "http://10.0.0.5:5000"}}}, "mirrors.registries.../../cron.d"),
        ({"mirrors": {"files": "http://10.0.0.5/a b"}}, "mirrors.files"),
        ({"mirrors": {"apt": [{"name": "debian", "url": "http://a", "key_file": "k"}]}}, "mirrors.apt[0].name"),
        ({"lb": {"stats": {"user": "admin if TRUE"}}}, "lb.stats.user"),
        ({"lb": {"external": "fe80::1%$(id)"}}, "lb.external"),
        ({"network": {"node_cidr": "fe80::%$(id)/64"}}, "network.node_cidr"),
        ({"metallb": {"pool": ["fe80::1%$(id)-fe80::2"]}}, "metallb.pool[0]"),
        ({"host": {"time_servers": ["ntp.example.com iburst"]}}, "host.time_servers[0]"),
        ({"host": {"chrony_options": '-x"; id'}}, "host.chrony_options"),
        ({"host": {"sysctls": {"kernel.core_pattern": "core\nkernel.panic = 0"}}}, "host.sysctls.kernel.core_pattern"),
        ({"lb": {"timeouts": {"client": "1m\n  bind *:1"}}}, "lb.timeouts.client"),
        ({"kubeadm": {"api_server_args": {"--oidc-client-id": "a"}}}, "kubeadm.api_server_args.--oidc-client-id"),
        ({"kubelet": {"config": {"clusterDNS": ["c\x1b[2J"]}}}, "kubelet.config.clusterDNS[0]"),
        ({"lb": {"stats": {"password": "one\ntwo"}}}, "lb.stats.password"),
        ({"monitoring": {"rules": ["rules\n.yaml"]}}, "monitoring.rules[0]"),
        ({"backup": {"schedule": {"calendar": "daily\nOnBootSec=1"}}}, "backup.schedule.calendar"),
    ],
)  # fmt: skip
def test_a_value_that_could_become_code_is_refused_at_its_line(sections: dict[str, Any], path: str) -> None:
    found = problems(**sections)
    assert [problem.path for problem in found] == [path]
    assert found[0].mark.line > 10 and found[0].mark.column > 1


def test_values_of_real_sites_are_accepted() -> None:
    assert not problems(
        ssh={"user": "EXAMPLE\\ops", "bastion": {"address": "jump-1.example.com", "user": "ops@example.com"}},
        control_plane_endpoint="API.example.com",
        lb={"timeouts": {"client": 50000}, "stats": {"password": 'a#b "c" d\'e $f ü'}, "external": "10.0.0.20"},
        host={
            "time_servers": ["0.pool.ntp.org", "10.0.0.4", "2001:db8::1"],
            "chrony_options": "-x -F 1",
            "sysctls": {
                "net.ipv4.tcp_rmem": "4096\t131072\t6291456",
                "kernel.core_pattern": "|/usr/share/apport/apport -p%p -s%s -c%c -d%d -P%P -u%u -g%g -- %E",
                "vm.max_map_count": 262144,
            },
        },
        kubeadm={
            "ignore_preflight_errors": ["Port-10250", "FileContent--proc-sys-net-bridge-bridge-nf-call-iptables"],
            "api_server_args": {"audit-log-maxage": 30, "oidc-issuer-url": "https://id.example.com/realms/a?b=c&d"},
        },
        kubelet={"extra_args": {"node-labels": "a.example/b=c,d=e"}},
        ingress={"image": "registry.example:5000/a_b/nginx:v1.11.5-patched@sha256:" + "0" * 64},
        mirrors={
            "registries": {
                "registry.k8s.io": "http://10.0.0.5:5000/v2/registry.k8s.io",
                "localhost:5000": "https://[2001:db8::5]:5000",
                "docker.io": "https://nexus_1.example.com/repository/docker-hub/",
            },
            "apt": [{"url": "http://{os}.mirror/{codename}/pool+x/~a/%20/{arch}", "key_file": "keys/own key.asc"}],
        },
        monitoring={
            "receivers": [
                {"name": "a", "slack": {"url": "https://hooks.slack.com/services/T0/B0/x", "channel": "#störungen"}},
                {"name": "b", "webhook": {"url": "http://10.0.0.5:9095/alerts?key=$a&b=(c)"}},
                {"name": "c", "email": {"to": ["o'brien+k8s@example.com"], "sender": "a@b", "smarthost": "[::1]:25"}},
            ]
        },
        backup={"schedule": {"enabled": True, "calendar": "Mon..Fri *-*-* 02,14:30:00 Europe/Berlin", "delay": "90s"}},
    )


def test_a_login_in_a_url_is_refused_and_not_shown() -> None:
    found = problems(mirrors={"files": "https://robot:hunter2@mirror.example.com/files"})
    assert [problem.path for problem in found] == ["mirrors.files"]
    assert "`mirrors.credentials`" in found[0].message
    assert "hunter2" not in f"{found[0]}{found[0].excerpt()}{found[0].as_object()}"


def test_a_login_belongs_to_the_host_of_a_mirror() -> None:
    login = {"user": "robot$demo", "password": {"env": "MIRROR"}}
    mirrors = {"files": "https://mirror.example.com:8443/files", "credentials": {"mirror.example.com:8443": login}}
    assert not problems(mirrors=mirrors)
    (found,) = problems(mirrors={**mirrors, "credentials": {"mirror.example.com": login}})
    assert found.hint == "hosts in the URLs: mirror.example.com:8443"


def test_apt_mirrors_have_different_names() -> None:
    mirror = {"url": "http://10.0.0.5/apt", "key_file": "key.asc"}
    (found,) = problems(mirrors={"apt": [mirror, mirror | {"name": "other"}, mirror]})
    assert found.path == "mirrors.apt[2].name" and "`mlops-infra`" in found.message


def test_a_secret_with_a_line_break_is_not_shown_with_its_line() -> None:
    found = problems(lb={"timeouts": {"client": 50000}, "stats": {"password": "hunter2\nsecond", "user": "a b"}})
    assert len(found) == 2
    assert "hunter2" not in "\n".join(f"{p}{p.excerpt()}{p.offending}" for p in found)


def test_a_warning_does_not_show_the_secret_of_its_line() -> None:
    text = "name: a\nssh: {user: a}\nhosts: {masters: [{name: m, address: 10.0.0.1}]}\n"
    text += "monitoring: {grafana: {password: hunter2}, receivers: []}\n"
    warnings = load_text(text, Path("cluster.yaml")).warnings
    assert any(w.path == "monitoring.receivers" and w.mark.text for w in warnings)
    assert "hunter2" not in "\n".join(f"{w}{w.excerpt()}{w.offending}" for w in warnings)
