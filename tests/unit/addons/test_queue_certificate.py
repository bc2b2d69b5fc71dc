"""The sidecar makes the kubelet mount Kueue's first certificate without delay."""

from mlops_infra.addons.queue.programs import sidecar
from queue_objects import StandInApi


def test_the_pod_is_changed_only_while_the_certificate_is_missing(monkeypatch, tmp_path):
    api = StandInApi()
    monkeypatch.setattr(sidecar.socket, "gethostname", lambda: "kueue-1")
    monkeypatch.setattr(sidecar.time, "sleep", lambda _: (tmp_path / "tls.crt").touch())
    sidecar.hasten_certificate(api, tmp_path)
    sidecar.hasten_certificate(api, tmp_path)
    assert [path for path, _ in api.patches] == ["/api/v1/namespaces/kueue-system/pods/kueue-1"]
