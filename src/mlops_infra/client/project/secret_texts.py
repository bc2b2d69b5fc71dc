"""Guesses whether a value is a secret, and whether a file is one of those in which programs usually keep secrets.

A guess only makes `mlops` ask. Templates, encrypted files and references to a secret that is elsewhere have none.
The guess in `pod.contract.credentials` is another one on purpose. It decides what a run masks or withholds, so it also
takes a login such as `postgres:postgres` for a secret, which must not stop a command.
"""

from __future__ import annotations

import re

from mlops_infra.client.project.decoding import decode_leniently

_FORMATS = r"toml|ya?ml|json|ini|cfg|conf|properties|txt|py|sh|r|xml"
_WITH_SETTINGS = (
    rf"([^/]*[._-])?(secrets?|credentials?|creds|api[_-]?keys?)([._-][\w-]+)?\.({_FORMATS})|\.?secrets/[^/]+",
    r"\.?(secrets|credentials)|client_secret[^/]*\.json|(auth|token)\.(json|toml)|local_settings\.py",
    r"\.env[_-][^/]+|\.?(flaskenv|renviron)|[^/]+\.(tfvars(\.json)?|tfstate(\.backup)?|ovpn)|kubeconfig(\.ya?ml)?",
    r"\.(npmrc|yarnrc\.yml|dockercfg|s3cfg|boto|databrickscfg|my\.cnf|comet\.config|modal\.toml|pg_service\.conf)",
    r"\.docker/config\.json|\.dvc/config\.local|\.huggingface/stored_tokens|(rclone|clearml|pip)\.conf|profiles\.yml",
)
_WITH_ONE_VALUE = (
    r"([^/]*[._-])?(token|secret|password|passwd|api[_-]?key)(\.txt)?|[^/]+\.key|\.vault[_-]pass(\.txt)?"
    r"|\.?secrets/[^/]+|\.?(openai|anthropic|gemini|wandb|comet|neptune|hf|access)[_-]?key(\.txt)?"
)
_OF_AWS = r"([^/]*_)?(accessKeys|credentials|rootkey)\.csv"
"""The tables that AWS's console offers for download."""
_WITH_LOGINS = r"\.pgpass|pgpass\.conf|\.htpasswd|\.passwd-s3fs"
"""Each of their lines ends with a colon and a password."""
_KEY_STORES = r"(?![^/]*(trust|cacerts))[^/]+\.(jks|keystore|keytab|kdbx)|token\.pickle"
USUAL_NAME = re.compile(
    rf"(?i)(?:^|/)(?:{'|'.join(_WITH_SETTINGS)}|{_WITH_ONE_VALUE}|{_WITH_LOGINS}|{_KEY_STORES}|{_OF_AWS})$",
)
NAME_HINTS = re.compile(
    r"secret|cred|key|token|pass|auth|settings|env|\.tf|ovpn|conf|npmrc|yarnrc|cfg|boto|cnf|modal|profiles|jks|kdbx"
)
"""Each usual name has one of these in lower case. Most paths have none, and this search is much faster."""
_TEMPLATE = re.compile(
    r"(?i)(^|[._-])(example|sample|template|tmpl|tpl|dist|schema|enc|encrypted|sealed|md|rst)([._-]|$)"
)
_TEST = re.compile(r"test_.*\.py|.*_test\.py")
"""The tests of code that handles secrets have made-up ones."""
_SOURCE_CODE = re.compile(r"(?i)\.(py|r|go|js|ts|java|rs|tf)$")
_ONE_VALUE = re.compile(r"(?a)[^\s:=\"]{6,}=*|\d+:[\w-]{30,}")
_ASSIGNMENT = re.compile(
    r"""(?<![\w.-])(?P<name>[\w.-]{1,80})["']?[ \t]*(?::[ \t]*str[ \t]*=|[:=]|<-)[ \t]*"""
    r"""(?:(?P<quote>["'])(?P<quoted>.{0,4096}?)(?P=quote)|(?P<bare>[^\s"'][^"]{0,256}))"""
)
_PASSWORD_NAME = re.compile(
    r"(?i)(pass(word|wd|phrase)?|pwd|secret|token|(?<![a-z])(auth|pat)|(api|access|secret|private|account)[_.-]?key)$"
)
_KEY_NAME = re.compile(r"(?i)key|token|secret|pass|pwd|cred|auth|cookie|webhook|dsn|connection")
_PUBLIC_NAME = re.compile(r"(?i)public|cert|fingerprint|hash|sha|digest|revision|commit|(?<![a-z])u?u?id$|version")
_PLACEHOLDER = re.compile(
    r"(?i)^([$%<{\[(|>&*!#/~]\W*$|\$[{(a-z_]|[<{\[/~]|%\(|\.\.?/|!\w+ |enc\[|(op|vault|ref\+\w+)://|os\.)"
    r"|^(true|false|yes|no|none|null|nil|str|string|required|optional|secret|password|token|\d{1,4})$"
    r"|(?<![a-z])(your|todo|fixme|tbd|example|dummy|placeholder|redacted|insert|here)(?![a-z])"
    r"|(change|replace|fill)[ _-]?(me|this|with|in)|xxx|\*\*\*|\.\.\.|…|\{\{|\$\{"
)
_FOR_DEVELOPMENT = re.compile(r"(?i)(?<![a-z])(dev|development|local|insecure|default)(?![a-z])")
_PASSWORD_IN_URL = re.compile(r"://[^/\s:@]*:([^/\s@]+)@|(?i:(?:password|pwd|accountkey|[?&](?:token|sig))=)([^\s;&]+)")
_ENCRYPTED = re.compile(r"^\$ANSIBLE_VAULT|\bkind: *(Sealed|External)Secret\b|ENC\[AES256_GCM|^GITCRYPT")


def is_likely_secret(name: str, value: str) -> bool:
    """Whether both the name and the value of a variable speak for a secret. `METRIC_KEY=val_loss` is none."""
    if password := _password_in(value):
        return not _is_common_password(password)
    if not _is_real(value) and not value.startswith('{"'):
        return False
    if _PASSWORD_NAME.search(name):
        return not _is_common_password(value)
    return bool(_KEY_NAME.search(name)) and not _PUBLIC_NAME.search(name) and _is_random(value)


def is_public_key(value: str) -> bool:
    return bool(re.match(r"-----BEGIN (CERTIFICATE|[A-Z ]*PUBLIC KEY)|ssh-\w+ AAAA", value)) and "PRIVATE" not in value


def holds_secrets(path: str, content: bytes) -> bool:
    """Whether a file with a USUAL_NAME has real values."""
    name = path.rpartition("/")[2]
    if _TEMPLATE.search(name) or _TEST.fullmatch(name):
        return False
    if _has_name(path, _KEY_STORES):
        return bool(content)
    text = decode_leniently(content)
    if _ENCRYPTED.search(text) or is_public_key(text):
        return False
    lines = [line for line in map(str.strip, text.split("\n")) if line and not line.startswith(("#", ";", "// "))]
    if _has_name(path, _OF_AWS):
        return len(lines) > 1 and bool(re.search(r"Secret access key|,Password,|AWSSecretKey=", text))
    if _has_name(path, _WITH_LOGINS):
        return any(_is_real(line.rpartition(":")[2]) for line in lines)
    if len(lines) == 1 and _ONE_VALUE.fullmatch(lines[0]):
        return _is_real(lines[0])
    return any(_has_secret(line, is_code=bool(_SOURCE_CODE.search(name))) for line in lines)


def _has_name(path: str, pattern: str) -> bool:
    return bool(re.search(f"(?i)(?:^|/)(?:{pattern})$", path))


def _has_secret(line: str, *, is_code: bool) -> bool:
    if _password_in(line) and not (is_code and "://" not in line):
        return True
    position = 0
    while found := _ASSIGNMENT.search(line, position):
        name = found["name"]
        if found["quote"]:
            value = found["quoted"]
            position = found.end()
        else:
            # In a program such a value is an expression. In other files it may be a table with further settings.
            value = "" if is_code else found["bare"].partition(" #")[0].rstrip(" \t,;}]")
            position = found.start("bare")
        if not _is_real(value) or (is_code and " " in value):
            continue
        # `existingSecret` and `HF_TOKEN` name where a secret is.
        is_reference = name.lower().startswith("existing") or re.fullmatch(r"[A-Z]+(_[A-Z]+)+", value)
        if _PASSWORD_NAME.search(name) and not is_reference:
            return True
        if _is_random(value) and not _PUBLIC_NAME.search(name):
            return True
    return False


def _is_real(value: str) -> bool:
    """Whether it is no placeholder. A key in Base64 may look like one by chance, as with a slash at its start."""
    if re.fullmatch(r"[A-Za-z\d+/]{40,}=*", value) and _changes_case_often(value):
        return True
    return bool(value) and not _PLACEHOLDER.search(value)


def _password_in(text: str) -> str:
    """Returns the password in a URL or a connection string, unless it is a placeholder."""
    found = _PASSWORD_IN_URL.search(text)
    password = (found[1] or found[2]).strip("\"'") if found else ""
    return password if _is_real(password) else ""


def _is_common_password(value: str) -> bool:
    """Whether it is one like `postgres` or `dev-secret`, which a project's compose file and README have too."""
    is_word = bool(re.fullmatch(r"[a-z ]{0,15}(123\d*)?", value))
    return is_word or (bool(_FOR_DEVELOPMENT.search(value)) and not _is_random(value))


def _is_random(value: str) -> bool:
    """Whether it has a UUID, or a long part that mixes digits, small and capital letters more than names do."""
    if is_public_key(value):
        return False
    if re.search(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", value):
        return True
    if any(not (word.isalpha() or word.isdigit()) for word in re.findall(r"[A-Za-z\d]{16,}", value)):
        return True
    return any(_changes_case_often(word) for word in re.findall(r"[\w+/-]{24,}", value))


def _changes_case_often(word: str) -> bool:
    return len(re.findall("[a-z][A-Z]|[A-Z]{2}[a-z]", word)) > len(word) / 7
