"""Which Lease an operator's init container frees."""

from unittest.mock import Mock

import pytest

from mlops_infra.pod import own_lease
from mlops_infra.pod.common.web import RequestError


def api_with(spec):
    return Mock(get=Mock(return_value={"metadata": {"resourceVersion": "7"}, "spec": spec}))


def test_its_own_is_freed_unless_it_has_changed_since_it_was_read():
    api = api_with({"holderIdentity": "kueue-a_1234"})
    own_lease.free_if_own(api, "/lease", "kueue-a")
    freed = {"metadata": {"resourceVersion": "7"}, "spec": {"holderIdentity": ""}}
    api.call.assert_called_once_with("PUT", "/lease", freed)


@pytest.mark.parametrize("spec", [{}, {"holderIdentity": "kueue-b_1234"}, {"holderIdentity": "kueue-ab_1234"}])
def test_that_of_another_pod_stays(spec):
    api = api_with(spec)
    own_lease.free_if_own(api, "/lease", "kueue-a")
    api.call.assert_not_called()


def test_the_operator_starts_although_the_lease_cannot_be_read(monkeypatch, capsys):
    monkeypatch.setattr(own_lease, "Api", lambda: Mock(get=Mock(side_effect=RequestError("", 403, "forbidden"))))
    own_lease.main("kueue-system", "kueue.x-k8s.io")
    assert "forbidden" in capsys.readouterr().err
