"""Guesses whether a variable holds a credential.

A name is enough to mask the value in logs and to keep it out of a stored recipe. Only the value can withhold a file.
"""

from __future__ import annotations

import re

from mlops_infra.pod.contract.secret_files import NAME_OF_A_CREDENTIAL

GUESSED_TAG = "mlops.guessed_secrets"
"""The tag of a run with those names of its `--env-file` that are secrets only by a guess, with commas between."""
UNSORTED_TAG = "mlops.unsorted_secrets"
"""The tag of a schedule from before 0.7, which has not noted which of its secrets are only such guesses."""
_LOGIN_IN_A_VALUE = re.compile(r"(?i)://[^/\s]*@|(password|pwd|token|key|sig)=")
_PASSWORD_IN_A_VALUE = re.compile(r"(?i)://[^/\s:]*:[^/\s]*@|(password|pwd|[?&]sig)=")
_PLACE_OF_A_TOKEN = re.compile(r"(?i)(?<=://)[^/\s@]+(?=@)|(?:token|key)=[^&;,\s]+")
"""Settings stand there too, as in `abfss://container@account` or `metric_key=val_loss`."""
_RANDOM_VALUE = re.compile(r"(?i)(?<![a-z\d])(?=[a-z]*\d)[a-z\d]{20}")
_SHORT_RANDOM_VALUE = re.compile(r"(?i)(?<![a-z\d])(?=[a-z]*\d)(?=\d*[a-z])[a-z\d]{12}|[a-z\d]{32}")
"""What a value needs if its name is that of a credential. Settings such as `val_top5_acc` have shorter words."""
_UUID = re.compile(r"(?i)[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}")
_NAME_OF_A_PASSWORD = re.compile(r"(?i)pass(word|wd|phrase)$")
_CHOSEN_PASSWORD = re.compile(r"(?=.*\d)(?=.*[a-zA-Z]).{8}")
"""People's passwords are too short to look random."""
_NAME_OF_A_DIGEST = re.compile(r"(?i)REVISION|COMMIT|SHA|HASH|DIGEST")


def is_credential(name: str, value: str) -> bool:
    return bool(NAME_OF_A_CREDENTIAL.search(name)) or has_secret_value(name, value)


def has_secret_value(name: str, value: str) -> bool:
    """Whether the value itself looks like a token or has a login. `METRIC_KEY=val_loss` has only the name of one."""
    if _LOGIN_IN_A_VALUE.search(value):
        return True
    if _NAME_OF_A_PASSWORD.search(name) and _CHOSEN_PASSWORD.match(value):
        return True
    if NAME_OF_A_CREDENTIAL.search(name) and _may_be_token(value):
        return True
    return bool(_RANDOM_VALUE.search(value)) and not _NAME_OF_A_DIGEST.search(name)


def has_two_signs_of_a_secret(name: str, value: str) -> bool:
    """Whether the value has a login, or both it and its name are those of a token. An id of a data set has one sign."""
    if _PASSWORD_IN_A_VALUE.search(value):
        return True
    if any(_may_be_token(part.split("=", 1)[-1]) for part in _PLACE_OF_A_TOKEN.findall(value)):
        return True
    return bool(NAME_OF_A_CREDENTIAL.search(name)) and has_secret_value(name, value)


def _may_be_token(value: str) -> bool:
    return bool(_SHORT_RANDOM_VALUE.search(value) or _UUID.fullmatch(value)) or _has_base64(value)


def _has_base64(value: str) -> bool:
    """Whether a long part changes between small letters, capitals and digits more often than names do."""
    for part in re.findall(r"[\w+/-]{20,}", value):
        changes = re.findall(r"(?=[a-z][A-Z\d]|[A-Z][a-z\d]|\d[A-Za-z])", part)
        if len(changes) > len(part) / 4:
            return True
    return False
