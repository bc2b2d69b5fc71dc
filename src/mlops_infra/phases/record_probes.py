"""The probes that read what the masters record of a platform."""

from __future__ import annotations

from typing import Any

from mlops_infra.core import Probe, ReadText, Stat
from mlops_infra.engine.observation import ADMIN_KUBECONFIG, MANIFEST
from mlops_infra.model.cluster import ENCRYPTION_FILE
from mlops_infra.phases.backup import DUMP_RECIPIENTS, RECIPIENTS
from mlops_infra.phases.record import CONFIG_COPY, DIRECTORY, VALUES_COPY

__all__ = [
    "CONFIG",
    "COPIED_KEYS",
    "DUMP_KEYS",
    "ENCRYPTION_KEY",
    "FORMAT_FILE",
    "KEY_PROBES",
    "LOG",
    "PROBES",
    "RECIPIENT",
    "SECRETS",
    "TIMER_KEYS",
    "VALUES",
]

SECRETS = ReadText(f"{DIRECTORY}/secrets.json")
RECIPIENT = ReadText(f"{DIRECTORY}/recipient")
CONFIG = ReadText(CONFIG_COPY, 4 << 20)
VALUES = ReadText(VALUES_COPY)
ENCRYPTION_KEY = Stat(ENCRYPTION_FILE)
LOG = ReadText(f"{DIRECTORY}/applied.log")
FORMAT_FILE = ReadText(f"{DIRECTORY}/format")
TIMER_KEYS = ReadText(RECIPIENTS)
DUMP_KEYS = ReadText(DUMP_RECIPIENTS)
PROBES: frozenset[Probe[Any]] = frozenset(
    {
        SECRETS,
        RECIPIENT,
        CONFIG,
        VALUES,
        LOG,
        FORMAT_FILE,
        TIMER_KEYS,
        DUMP_KEYS,
        ENCRYPTION_KEY,
        MANIFEST,
        ADMIN_KUBECONFIG,
    }
)
"""For each master."""
COPIED_KEYS = ReadText(f"{DIRECTORY}/copied-keys")
"""The public keys whose private key has a second copy, one on each line."""
KEY_PROBES: frozenset[Probe[Any]] = PROBES | {COPIED_KEYS}
"""What each master is asked to learn the platform's backup key, and whether that has a second copy."""
