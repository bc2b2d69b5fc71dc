"""Which answers of a site's own S3 stop `up`."""

import socket

import pytest

from mlops_infra.addons.ml.shared import Stores
from mlops_infra.addons.ml.site_stores import login_findings
from mlops_infra.core import Secret
from mlops_infra.phases.context import PhaseContext
from reference_platform import reference_cluster


@pytest.mark.parametrize(
    ("status", "code", "severity"),
    [
        (301, "PermanentRedirect", "warn"),
        (429, "SlowDown", "warn"),
        (403, "RequestTimeTooSkewed", "warn"),
        (403, "AccessDenied", "warn"),
        (403, "InvalidAccessKeyId", "refuse"),
        (403, "SignatureDoesNotMatch", "refuse"),
        (404, "NoSuchBucket", "refuse"),
    ],
)
def test_only_a_wrong_login_or_bucket_is_refused(status, code, severity):
    s3 = {"endpoint": "http://s3.test", "bucket": "all", "prefix": "team/", "access_key": "a", "secret_key": "b"}
    site = {"name": "a", "ssh": {"user": "u"}, "hosts": {"masters": [{"name": "m", "address": "10.0.0.1"}]}}
    cluster = reference_cluster(site | {"ml": {"registry": True, "s3": s3}})
    secrets = dict.fromkeys(("ml-access-key", "ml-secret-key"), Secret("key"))
    stores = Stores(cluster, PhaseContext(Secret("s"), bytes, bytes, secrets=secrets))
    client, server = socket.socketpair()
    with server:
        server.sendall(f"HTTP/1.0 {status} No\r\n\r\n<Error><Code>{code}</Code></Error>".encode())
        server.shutdown(socket.SHUT_WR)
        (found,) = login_findings(stores, "m", lambda *_: client)
        assert found.severity == severity and code in found.brief
        assert b"prefix=team%2Fimages%2F " in server.recv(4096), "a key may be limited to that folder"
