"""Writing a new cluster.yaml from answers."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mlops_infra.app.init.answers import Answers, NewHost, parse_host
from mlops_infra.app.init.new_config import compose, write_cluster_file
from mlops_infra.errors import ConfigError, UsageError
from mlops_infra.model.edit import changed_text
from mlops_infra.model.load import load_cluster, load_text
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.releases.data import releases


def answers(**more: object) -> Answers:
    return Answers(name="demo", user="me", masters=[NewHost("m1", "10.0.0.3")], **more)  # type: ignore[arg-type]


def test_an_existing_file_is_not_replaced_without_force(tmp_path: Path) -> None:
    path = tmp_path / "cluster.yaml"
    path.write_text("precious\n")
    with pytest.raises(ConfigError, match="already exists"):
        write_cluster_file(path, answers())
    assert path.read_text() == "precious\n"
    write_cluster_file(path, answers(), force=True)
    assert load_cluster(path).cluster.name == "demo"


def test_a_wrong_answer_is_reported_with_its_line_in_the_written_file(tmp_path: Path) -> None:
    path = tmp_path / "cluster.yaml"
    with pytest.raises(ConfigProblems) as caught:
        write_cluster_file(path, Answers(name="demo", user="me", masters=[NewHost("m1", "nowhere")]))
    line = path.read_text().splitlines()[caught.value.problems[0].mark.line - 1]
    assert line == "    - {name: m1, address: nowhere}"


def test_networks_do_not_overlap_the_hosts() -> None:
    text = compose(Answers(name="demo", user="me", masters=[NewHost("m1", "10.96.7.7")]))
    cluster = load_text(text, Path("c.yaml")).cluster
    assert cluster.network.service_cidr == "10.201.0.0/16"


def test_the_comments_of_the_written_file_are_valid_settings() -> None:
    two = [NewHost("l1", "10.0.0.8"), NewHost("l2", "10.0.0.9")]
    text = compose(answers(lb=two))
    assert "without a pool these Services stay pending" in text
    text = text.replace("# vip: {address: ADDRESS, interface: NAME}", "vip: {address: 10.0.0.7, interface: eth0}")
    assert load_text(text, Path("c.yaml")).cluster.endpoint_address == "10.0.0.7"


def test_the_written_file_refers_to_its_schema(tmp_path: Path) -> None:
    path = tmp_path / "cluster.yaml"
    write_cluster_file(path, answers())
    schema = path.read_text().splitlines()[0].partition("$schema=")[2]
    assert (tmp_path / schema).is_file()


def test_a_host_without_a_name_gets_one() -> None:
    assert parse_host("a=10.0.0.1", "master", 1) == NewHost("a", "10.0.0.1")
    assert parse_host("10.0.0.1", "worker", 4) == NewHost("worker-4", "10.0.0.1")
    for wrong in ("=10.0.0.1", "a="):
        with pytest.raises(UsageError):
            parse_host(wrong, "master", 1)


LABEL = st.from_regex(r"[a-z]([a-z0-9-]{0,10}[a-z0-9])?", fullmatch=True)


@settings(max_examples=40)
@given(
    name=LABEL,
    user=st.from_regex(r"[A-Za-z0-9_][A-Za-z0-9_.@+\\-]{0,11}", fullmatch=True),
    names=st.lists(LABEL, min_size=4, max_size=4, unique=True),
    identity=st.none()
    | st.text(
        st.characters(min_codepoint=32, max_codepoint=0x2FFF, exclude_categories=["Cc", "Zl", "Zp"]),
        min_size=1,
        max_size=20,
    ),
)
def test_the_written_file_has_all_answers(name: str, user: str, names: list[str], identity: str | None) -> None:
    hosts = [NewHost(n, f"192.168.0.{i}", user=user, identity=identity) for i, n in enumerate(names, 1)]
    said = Answers(name=name, user=user, lb=hosts[:1], masters=hosts[1:2], workers=hosts[2:], identity=identity)
    cluster = load_text(compose(said), Path("c.yaml")).cluster
    assert (cluster.name, cluster.ssh.user, cluster.ssh.identity) == (name, user, identity)
    assert [h.name for h in cluster.all_hosts] == names
    assert {h.ssh.user for h in cluster.all_hosts} == {user}
    assert {h.ssh.identity for h in cluster.all_hosts} == {identity}


def test_a_new_platform_begins_with_supported_versions(tmp_path: Path) -> None:
    path = tmp_path / "cluster.yaml"
    warnings = write_cluster_file(path, answers(workers=[NewHost("w1", "10.0.0.4")]))
    cluster = load_cluster(path).cluster
    assert cluster.versions.kubernetes == releases().newest_platform
    assert cluster.ingress.controller == "traefik"
    assert cluster.logging.enabled
    assert not [w for w in warnings if "end of life" in w.message or "retired" in w.message]


@pytest.mark.parametrize("count", [1, 3])
def test_masters_without_workers_run_the_applications(count: int) -> None:
    masters = [NewHost(f"m{n}", f"10.0.0.{n}") for n in range(1, count + 1)]
    text = compose(Answers("demo", "ops", masters, lb=[NewHost("lb-1", "10.0.0.9")]))
    assert len(load_text(text, Path("cluster.yaml")).cluster.pod_nodes) == count


@pytest.mark.parametrize("has_destination", [False, True])
@pytest.mark.parametrize("has_schedule", [False, True])
def test_ml_data_is_warned_about_until_it_has_a_scheduled_backup(has_destination: bool, has_schedule: bool) -> None:
    text = compose(answers(ml="ml.example.org"))
    if has_destination:
        text = text.replace("# backup:", "backup:").replace("#   copies:", "  copies:")
    if not has_schedule:
        text = changed_text(text, Path("cluster.yaml"), ("backup", "schedule", "enabled"), value=False)
    loaded = load_text(text, Path("cluster.yaml"))
    assert loaded.cluster.backup.schedule.enabled == has_schedule
    hints = [warning.hint for warning in loaded.warnings if "in no backup" in warning.message]
    if not has_destination:
        assert hints == ["add a destination to `backup.copies`, or for a trial set `backup.nowhere: true`"]
    elif not has_schedule:
        assert hints == ["set `backup.schedule.enabled: true`, then run `mlops-infra up`"]
    else:
        assert hints == []


def test_a_file_with_the_ml_services_gets_no_warning_but_about_backups(tmp_path):
    workers = [NewHost(f"w{n}", f"10.0.0.2{n}") for n in (1, 2, 3)]
    given = answers(workers=workers, ml="ml.example.org", gpus=["w1", "10.0.0.23"])
    assert [one.message for one in write_cluster_file(tmp_path / "c.yaml", given) if "ml" in one.path] == [
        "results, models and images are in no backup, because `backup.copies` has no destination"
    ]
    cluster = load_cluster(tmp_path / "c.yaml").cluster
    assert cluster.ml.tracking and cluster.ml.registry and cluster.ml.queue
    assert [host.name for host in cluster.nodes if host.gpu] == ["w1", "w3"]
    with pytest.raises(UsageError, match="w4 cannot have GPUs"):
        compose(answers(workers=workers, gpus=["w4"]))


def test_the_comments_about_other_parts_are_valid_settings():
    text = compose(answers(workers=[NewHost("w1", "10.0.0.21")])).replace(
        "address: ADDRESS, gpu", "address: 10.0.0.9, gpu"
    )
    for start in (
        "ml:",
        "ingress:",
        "  domain:",
        "addons:",
        "monitoring:",
        "  receivers:",
        "backup:",
        "  copies:",
        "- {name: gpu",
    ):
        text = text.replace(f"# {start}", start)
    cluster = load_text(text, Path("c.yaml")).cluster
    assert cluster.ml.queue and cluster.addons and cluster.monitoring.receivers and cluster.backup.copies
    assert cluster.hosts.workers[-1].gpu
