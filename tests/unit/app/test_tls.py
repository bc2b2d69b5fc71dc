"""`validate` opens the site's certificate and key."""

import ssl
import subprocess
from textwrap import indent

import pytest

from mlops_infra.app.user_files.pem import regular_text
from mlops_infra.app.user_files.tls import site_certificate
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


def openssl(folder, words):
    return subprocess.run(["openssl", *words.split()], cwd=folder, check=True, capture_output=True).stdout


def issue(folder, name, issuer="", more="", key="ec -pkeyopt ec_paramgen_curve:P-256"):
    signed = issuer and f"-CA {issuer}.crt -CAkey {issuer}.key"
    openssl(
        folder, f"req -x509 -newkey {key} -nodes -subj /CN={name} -out {name}.crt -keyout {name}.key {signed} {more}"
    )
    return (folder / f"{name}.crt").read_text()


LEAF = "-addext subjectAltName=DNS:*.ml.example.org -addext basicConstraints=CA:FALSE"


@pytest.fixture
def chain(tmp_path):
    """The texts of the leaf and its issuer. The root is root.crt."""
    issue(tmp_path, "root")
    issuer = issue(tmp_path, "issuer", "root")
    return issue(tmp_path, "site", "issuer", LEAF), issuer


def validated(folder, content, key="site"):
    (folder / "given.crt").write_bytes(content.encode() if isinstance(content, str) else content)
    (folder / "cluster.yaml").write_text(CONFIG % ("given", key))
    context = validate_site(folder / "cluster.yaml")
    return site_certificate(context.cluster, folder), [one.message for one in context.warnings if "tls" in one.path]


LAYOUTS = {
    "regular": lambda leaf, issuer, _: leaf + issuer,
    "joined": lambda leaf, issuer, _: leaf.strip() + issuer,
    "reversed": lambda leaf, issuer, _: issuer + leaf,
    "indented": lambda leaf, issuer, _: indent(leaf + issuer, "    "),
    "one line": lambda leaf, issuer, _: (leaf + issuer).replace("\n", " "),
    "from JSON": lambda leaf, issuer, _: (leaf + issuer).replace("\n", "\\n"),
    "UTF-16": lambda leaf, issuer, _: (leaf + issuer).encode("utf-16"),
    "leaf and PKCS#7": lambda leaf, _, folder: leaf.encode() + LAYOUTS["PKCS#7"](leaf, _, folder),
    "trusted": lambda leaf, _, folder: leaf.encode() + openssl(folder, "x509 -in issuer.crt -addtrust serverAuth"),
    "PKCS#7": lambda _, __, folder: openssl(folder, "crl2pkcs7 -nocrl -certfile site.crt -certfile issuer.crt"),
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_every_layout_gives_the_same_chain(tmp_path, chain, layout):
    files, warnings = validated(tmp_path, LAYOUTS[layout](*chain, tmp_path))
    assert (files["tls.crt"], warnings) == ("".join(chain), [])


def test_a_file_that_works_is_not_rewritten(tmp_path, chain):
    text = f"subject=CN = site\n{chain[0]}\n{chain[1]}"
    assert validated(tmp_path, text)[0] == {"tls.crt": text, "tls.key": (tmp_path / "site.key").read_text()}


def test_der_is_read_and_a_missing_issuer_is_named(tmp_path, chain):
    openssl(tmp_path, "pkey -in site.key -outform der -out der.key")
    files, (warning,) = validated(tmp_path, openssl(tmp_path, "x509 -in site.crt -outform der"), "der")
    assert "lacks the certificate of the issuer CN=issuer" in warning and regular_text(files["tls.key"].encode())
    (tmp_path / "both.pem").write_text("".join(files.values()))
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(tmp_path / "both.pem")


def test_pkcs12_and_a_cut_chain_are_refused_with_the_way_out(tmp_path, chain):
    packed = openssl(tmp_path, "pkcs12 -export -in site.crt -inkey site.key -passout pass:x")
    line = chain[0].count("\n") + 1
    for content, said in ((packed, "openssl pkcs12 -in FILE -nokeys"), (chain[0] + chain[1][:200], f"line {line}")):
        with pytest.raises(ConfigProblems) as raised:
            validated(tmp_path, content)
        assert [said in one.message for one in raised.value.problems] == [True]


@pytest.mark.parametrize(
    ("of_issuer", "of_leaf", "said"),
    [
        ({}, {"more": f"{LEAF} -addext extendedKeyUsage=clientAuth"}, "certificate purpose"),
        ({}, {"more": f"{LEAF} -sha1"}, "is signed with SHA1"),
        ({}, {"more": f"{LEAF} -addext 1.2.3.4=critical,DER:0500"}, "unhandled critical extension"),
        ({}, {"more": LEAF, "key": "rsa:1024"}, "only 1024 bits"),
        ({"more": "-addext basicConstraints=CA:FALSE"}, {"more": LEAF}, "invalid CA"),
        ({"more": "-addext keyUsage=digitalSignature"}, {"more": LEAF}, "invalid CA"),
        ({"more": "-addext nameConstraints=permitted;DNS:example.net"}, {"more": LEAF}, "subtree violation"),
    ],
)
def test_what_openssl_refuses_gets_a_warning(tmp_path, of_issuer, of_leaf, said):
    issue(tmp_path, "root")
    issuer = issue(tmp_path, "issuer", "root", **of_issuer)
    (warning,) = validated(tmp_path, issue(tmp_path, "site", "issuer", **of_leaf) + issuer)[1]
    assert said in warning
    with pytest.raises(subprocess.CalledProcessError):
        openssl(tmp_path, "verify -auth_level 2 -purpose sslserver -CAfile root.crt -untrusted issuer.crt site.crt")


def test_an_issuer_with_the_right_name_and_another_key_is_not_in_the_chain(tmp_path, chain):
    _, warnings = validated(tmp_path, chain[0] + issue(tmp_path, "issuer", "root"))
    assert "lacks the certificate" in warnings[0] and "does not belong to the chain" in warnings[1]


def test_a_second_intermediate_may_be_missing_or_allow_no_other(tmp_path):
    issue(tmp_path, "root")
    upper = issue(tmp_path, "upper", "root", "-addext basicConstraints=CA:TRUE,pathlen:0")
    issuer = issue(tmp_path, "issuer", "upper")
    start = issue(tmp_path, "site", "issuer", LEAF) + issuer
    (missing,), (too_long,) = validated(tmp_path, start)[1], validated(tmp_path, start + upper)[1]
    assert "issuer CN=upper" in missing and "path length" in too_long
