"""`validate` opens the site's certificate and key."""

import subprocess

import pytest

from mlops_infra.app.user_files.validate import validate_site
from mlops_infra.model.loading.problem import ConfigProblems

CONFIG = """\
name: a
ssh: {user: a}
hosts: {masters: [{name: m1, address: 10.0.0.3}]}
ingress: {domain: ml.example.org, tls: {certificate: %s.crt, key: %s.key}}
"""
NAMES = {"good": "*.ml.example.org", "single": "grafana.ml.example.org", "other": "*.example.org"}


@pytest.fixture
def config(tmp_path):
    for name, alternative in NAMES.items():
        words = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        words += ["-subj", "/CN=a", "-addext", f"subjectAltName=DNS:{alternative}"]
        subprocess.run([*words, "-out", f"{name}.crt", "-keyout", f"{name}.key"], cwd=tmp_path, check=True)
    locked = ["openssl", "pkey", "-in", "good.key", "-aes128", "-passout", "pass:word", "-out", "locked.key"]
    subprocess.run(locked, cwd=tmp_path, check=True)
    for kind in ("crt", "key"):
        (tmp_path / f"junk.{kind}").write_text("junk")
        saved = b"\xef\xbb\xbf" + (tmp_path / f"good.{kind}").read_bytes().replace(b"\n", b"\r\n")
        (tmp_path / f"windows.{kind}").write_bytes(saved)
    return tmp_path / "cluster.yaml"


@pytest.mark.parametrize(("name", "warnings"), [("good", 0), ("windows", 0), ("single", 1)])
def test_a_pair_for_the_domain_is_accepted(config, name, warnings):
    config.write_text(CONFIG % (name, name))
    assert sum("certificate is" in one.message for one in validate_site(config).warnings) == warnings


@pytest.mark.parametrize(
    ("files", "said"),
    [
        (("good", "other"), "does not belong"),
        (("other", "other"), "is not for `*.ml.example.org`"),
        (("good", "locked"), "has a passphrase"),
        (("junk", "good"), "not a certificate"),
        (("good", "junk"), "not a private key"),
        (("good", "missing"), "missing.key"),
    ],
)
def test_what_no_client_would_accept_is_refused(config, files, said):
    config.write_text(CONFIG % files)
    with pytest.raises(ConfigProblems) as raised:
        validate_site(config)
    assert [said in one.message for one in raised.value.problems] == [True]
