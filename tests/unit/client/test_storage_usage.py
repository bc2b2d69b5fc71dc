"""`mlops usage` on platforms that count GPU hours, storage, or only one of them."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from mlops_infra.client.cli.screen import Screen
from mlops_infra.client.cli.usage import show_usage
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.web import RequestError


def show(answer, *, has_queue, as_json=False):
    session = Mock(settings=SimpleNamespace(has_queue=has_queue, bucket=""))
    session.published.return_value = {"2999-01-01": {"vision/ada": [3600, 0, 0]}}
    session.tracking.server.call.side_effect = [answer]
    show_usage(Screen(as_json=as_json), session, 7)


def test_storage_needs_no_queue(capsys):
    run = {"id": "a1", "mlflow_run": "f0", "name": "train", "person": "ada", "deleted": False, "bytes": 70, "new": 1}
    sizes = {"in_quota": 0, "in_store": 900, "quota": 100, "bucket": 20, "artifacts": 80}
    show(sizes | {"people": {"ada": 70}, "largest_runs": [run]}, has_queue=False)
    text = " ".join(capsys.readouterr().out.split())
    assert "0 B of its 100 B left" in text and "a1 ada 70 B train" in text and "others) 10 B" in text


@pytest.mark.parametrize(("status", "said"), [(503, "usage is unavailable"), (0, "does not answer")])
def test_gpu_hours_need_no_storage(capsys, status, said):
    show(RequestError("", status, ""), has_queue=True, as_json=True)
    out, err = capsys.readouterr()
    assert json.loads(out)["teams"] == [{"team": "vision", "held": 1, "measured": 0, "used": 0}]
    assert json.loads(out)["storage"] is None and said in err
    with pytest.raises(InfraError, match=said):
        show(RequestError("", status, ""), has_queue=False)
