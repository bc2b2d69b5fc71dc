"""The signatures that the backup timer makes for a curl before 7.87, compared with those of botocore."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from sandbox import SHELLS

from mlops_infra.render import render

# A stand-in for curl, which prints the headers that it is given.
CURL = 'curl() { if [ "$1" = --version ]; then echo "curl 7.81.0 (x86_64)"; else cat; fi; }\n'
BUCKET = "https://s3.test:9000/b"


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    ("method", "options", "url", "secret"),
    [
        ("PUT", "-T bundle", f"{BUCKET}/site/demo.tar.age", 'a+/"b\\c:d'),
        ("DELETE", "-X DELETE", f"{BUCKET}/site/demo.tar.age", "longer than a block of SHA-256" * 3),
        ("GET", "", f"{BUCKET}?delimiter=%2F&list-type=2&prefix=site%2Fdemo-", "s"),
    ],
)
def test_requests_are_signed_as_botocore_signs_them(
    tmp_path: Path, shell: str, method: str, options: str, url: str, secret: str
) -> None:
    escaped = secret.replace("\\", "\\\\").replace('"', '\\"')
    (tmp_path / "curl").write_text(f'user = "AK:{escaped}"\ncacert = "/ca.crt"\n')
    digest = hashlib.sha256(b"bundle").hexdigest()
    script = f"set -eu; at=. region=eu-1\n{CURL}{render('backup/sigv4.sh.j2')}by_s3 {digest} {options} '{url}'"
    command = [shell, *(["sh"] if shell == "busybox" else []), "-c", script]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    headers = dict(line.split(":", 1) for line in output.splitlines())
    authorization = headers.pop("Authorization")

    request, signer = AWSRequest(method, url, headers), S3SigV4Auth(Credentials("AK", secret), "s3", "eu-1")
    request.context["timestamp"] = headers["x-amz-date"]
    signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
    parts = f"Credential={signer.scope(request)}, SignedHeaders={';'.join(headers)}, Signature={signature}"
    assert authorization == f" AWS4-HMAC-SHA256 {parts}"
