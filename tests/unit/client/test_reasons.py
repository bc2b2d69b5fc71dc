"""How `mlops` says why a run or a replica does not work."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
from test_releases import DEPLOYMENT, _gateways, released  # noqa: F401

from mlops_infra.client.base.run_options import data_sets
from mlops_infra.client.cli import screen
from mlops_infra.client.main import run as mlops
from mlops_infra.client.runs import runs, waiting_jobs
from mlops_infra.errors import UsageError
from mlops_infra.pod.common.metrics import UnavailableError
from mlops_infra.pod.gateway_helper import Helper


@pytest.mark.parametrize("home", ["~", "$HOME", "/work"])
def test_data_in_the_home_folder_is_refused_with_an_option_that_works(home):
    with pytest.raises(UsageError) as refusal:
        data_sets([f"nas:{home}/sets"])
    assert "--data nas:/data/sets, and change your program" in refusal.value.remedy
    assert data_sets(["nas:/data/sets", "nas:/workspace"])


def test_a_narrow_terminal_has_each_reason_below_its_run(platform, client, monkeypatch, capsys):
    run = replace(released(platform, client), command="python " * 9, reason="it needs --start-timeout " * 9)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(screen, "is_terminal", lambda _: True)
    capsys.readouterr()
    screen.Screen(as_json=False).listing([run], [])
    lines = capsys.readouterr().out.splitlines()
    assert max(map(len, lines)) <= 80 and all(line.startswith("  ") for line in lines[2:])
    assert "".join(lines[2:]).split() == run.reason.split()


def test_a_missing_part_of_a_folder_is_said_in_plain_words(client, monkeypatch):
    client.run(["true"])
    said = 'failed to create subPath directory for volumeMount "mlops-folder-sets" of container "program"'
    monkeypatch.setattr(waiting_jobs, "why_not_running", lambda *_: said)
    (run,) = runs.with_reasons(client.session, runs.own_jobs(client.session))
    assert run.reason == "a path of --data was not found in its folder"


def test_a_restart_for_a_hang_is_said_once_and_shown_by_ps_and_logs(platform, client, monkeypatch, capsys):
    helper = Helper(Mock(hang_timeout=-1))
    for _ in range(6):
        with pytest.raises(UnavailableError):
            helper.page_at("/alive")
    (verdict,) = capsys.readouterr().err.splitlines()
    released(platform, client)
    platform.kubernetes[DEPLOYMENT]["status"]["readyReplicas"] = 0
    status = platform.kubernetes["pods/serve-shop"]["status"]
    status["conditions"] = []
    status["containerStatuses"][0]["restartCount"] = 1
    loading = "2026-01-01T10:00:02.1Z loading\n" * 200
    logs = {"program": loading, "helper": f"2026-01-01T10:00:00.1Z {verdict}\n2026-01-01T10:00:01.1Z other\n"}
    logs["watcher"] = ""
    real = type(client.session).api

    def api(*words, container="", **query):
        return logs[container] if container else real(*words, **query)

    monkeypatch.setattr(type(client.session), "api", api)
    monkeypatch.setattr(platform.kubernetes, "_control", lambda _: None)
    assert mlops(["ps"]) == 0 and "is restarting" in capsys.readouterr().out
    assert mlops(["logs", "shop"]) == 0 and f"{verdict} (at 2026-01-01T10:00:00Z)\nloading" in capsys.readouterr().out
