"""The logins that `mlops` gives to runs."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from stand_in_platform import SETTINGS, VARIABLES, enter

from mlops_infra.client.api import Client, Options
from mlops_infra.client.runs.run_logins import renew_logins
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.run_login import PASSWORD, TICKET, TICKET_VARIABLE

PLAIN = Options(image="debian")
WITH_RUN_LOGINS = replace(SETTINGS, has_run_logins=True).to_json()


def ticket_of(platform, run):
    return platform.kubernetes[f"jobs/{run.job}"]["metadata"]["labels"].get(TICKET)


def test_only_a_run_that_had_the_earlier_grant_gets_the_new_one(platform, client, write):
    earlier = client.run(["true"], PLAIN)
    platform.tell(WITH_RUN_LOGINS)
    later = Client(write({})).run(["true"], PLAIN)
    assert ticket_of(platform, later) and not ticket_of(platform, earlier)
    assert VARIABLES[PASSWORD] not in str(platform.kubernetes[f"secrets/{later.job}"])
    assert renew_logins(platform.session(), "another") == []
    assert renew_logins(platform.session(), VARIABLES[PASSWORD]) == [earlier.id]


def test_an_inner_run_has_the_ticket_of_the_outer_one(platform, client, monkeypatch, tmp_path):
    platform.tell(WITH_RUN_LOGINS)
    outer = client.run(["./chain.sh"], PLAIN)
    enter(monkeypatch, outer, tmp_path / "pod")
    monkeypatch.setenv(TICKET_VARIABLE, ticket_of(platform, outer))
    assert ticket_of(platform, client.run(["train"], PLAIN)) == ticket_of(platform, outer)


def test_a_pod_waits_until_its_login_has_its_role(platform, client, monkeypatch):
    def roles(*_, **__):
        if isinstance(answer := answers.pop(0), RequestError):
            raise answer
        return {"roles": answer}

    answers = [RequestError("", 401, "unknown"), [], ["operator"]]
    platform.tell(WITH_RUN_LOGINS)
    run = client.run(["true"], PLAIN)
    for name, value in platform.kubernetes[f"secrets/{run.job}"]["stringData"].items():
        monkeypatch.setenv(name, value)
    platform.mlflow.server.call = roles
    assert platform.run_pod(run) == 0 and not answers


@pytest.mark.parametrize(("limit", "warns"), [("14d", True), ("7d", False)])
def test_a_time_limit_beyond_the_grant_is_named(platform, client, limit, warns):
    platform.login = replace(platform.login, expires=(datetime.now(UTC) + timedelta(days=8)).isoformat())
    client.run(["true"], replace(PLAIN, time=limit))
    assert any("--time" in notice for notice in client.said) == warns
