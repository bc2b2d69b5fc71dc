"""A pod's program tells a container's log from an error that the kubelet sends in its place."""

from types import SimpleNamespace

import pytest

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError


def log_for(answer):
    server = SimpleNamespace(request=lambda *_, **__: answer)
    return Api.log(SimpleNamespace(server=server, namespace="apps", _read_token=lambda: None), "shop-1", "program")


def test_only_the_kubelets_times_are_removed():
    answer = b"2027-01-08T21:14:30.714923293Z 2027-01-08T21:14:30Z own\n2027-01-08T21:14:31.000000000Z \n"
    assert log_for(answer) == b"2027-01-08T21:14:30Z own\n\n"
    assert log_for(b"") == b""


@pytest.mark.parametrize(
    "answer", [b"unable to retrieve container logs for containerd://1", b'failed to try resolving symlinks in path "a"']
)
def test_an_error_of_the_kubelet_is_no_log(answer):
    with pytest.raises(RequestError):
        log_for(answer)
