"""How MLflow hashes the passwords of its users."""

import re

from werkzeug.security import generate_password_hash

_GENERATED = re.compile(r"[0-9a-f]{48}")
"""The password of a grant or of a run: 192 bits that nobody can guess, however cheap a guess is."""


def hash_of(password: str) -> str:
    """Returns a salted hash that MLflow can check. scrypt would delay the start of each run twice by 0.1 s."""
    if _GENERATED.fullmatch(password):
        return str(generate_password_hash(password, method="pbkdf2:sha256:1"))
    return str(generate_password_hash(password))
