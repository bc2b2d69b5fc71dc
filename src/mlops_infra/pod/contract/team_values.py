"""The values that the members of a namespace store by name: the team's secrets, and its webhooks."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.formats import known_fields

TEAM_SECRETS = "mlops-stored-secrets"
WEBHOOKS = "mlops-stored-webhooks"
"""The Secrets that have them, with an entry for each name."""
OF_TEAM_TAG = "mlops.team_secrets"
"""The tag of a schedule with those names of --secret whose values are the team's, and are read at each start."""
OF_TEAM = "mlops/team-secrets"
"""The annotation of a version's Secret with those names whose values were the team's."""
NOTIFIER = "mlops-notifier"
"""The Deployment that calls the webhooks."""
WEBHOOKS_FOLDER = "/etc/mlops/webhooks"
DELIVERIES = "mlops/deliveries"
"""The notifier's annotation with a `Delivery` for each webhook."""
TEST_PREFIX = "mlops/test-"
"""With a webhook's name it is the notifier's annotation that asks for a test: a random word, and who asks."""


@dataclass(frozen=True)
class StoredValue:
    """A value, with who has set it and when, in ISO 8601."""

    value: str = field(repr=False)
    person: str
    time: str

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str | bytes) -> StoredValue:
        return cls(**known_fields(json.loads(text), cls))


@dataclass
class Delivery:
    """How far one webhook has been told."""

    told: list[str] = field(default_factory=list)
    """The keys of the events that it has got, for as long as they can be seen."""
    tested: str = ""
    """The last request for a test that was carried out."""
    problem: str = ""
    """Why the last call has failed."""


def values_in(secret: Json | None) -> dict[str, StoredValue]:
    """Passes over an entry that somebody has written with kubectl. Setting its name replaces it."""
    values = {}
    for name, text in sorted((secret or {}).get("data", {}).items()):
        with suppress(ValueError, TypeError, AttributeError):
            values[name] = StoredValue.from_json(base64.b64decode(text))
    return values


def names_of_team(tags: Mapping[str, str]) -> list[str]:
    return tags.get(OF_TEAM_TAG, "").split()


def deliveries_of(notifier: Json) -> dict[str, Delivery]:
    noted = json.loads(notifier["metadata"].get("annotations", {}).get(DELIVERIES, "{}"))
    return {name: Delivery(**known_fields(fields, Delivery)) for name, fields in noted.items()}
