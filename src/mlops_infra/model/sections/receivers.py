"""Receivers of alerts."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Annotated

from pydantic import AfterValidator, Field, ValidationInfo, model_validator

from mlops_infra.model.sections.base import FileName, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.values import DnsName, NamespaceName, PlainText, Url, example, matches

__all__ = ["KNOWN_SEVERITIES", "Email", "PagerDuty", "Receiver", "Slack", "Webhook", "others_of"]

Severity = Annotated[
    str,
    matches(r"[\w-]+", "a severity such as `critical` or `page`"),
    # Editors offer the built-in ones.
    Field(json_schema_extra={"examples": ["page"], "anyOf": [{"enum": ["critical", "warning", "info"]}, {}]}),
]
KNOWN_SEVERITIES = ("critical", "warning", "info", "none", "test")
"""Those of the built-in alerts. `none` is for alerts that notify nobody."""


def _url(source: SecretSource, info: ValidationInfo) -> SecretSource:
    is_tolerated = info.context and info.context.as_released
    # The text is not repeated: it may contain a key.
    if source.value is not None and not is_tolerated and not re.match(r"https?://[^/]", source.value):
        raise ValueError("it is not a URL that begins with http:// or https://")
    return source


Mailbox = Annotated[
    str,
    matches(
        r"[A-Za-z0-9.!#%&'*+/=?^_|~-]+@[A-Za-z0-9][A-Za-z0-9.-]*",
        "one address such as ops@example.com",
        r"[^\s,]+@[^\s,]+",
    ),
    example("ops@example.com"),
]
MailServer = Annotated[
    str,
    matches(
        r"([A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\]):[0-9]{1,5}",
        "a mail server with its port, such as mail.example.com:587",
        r".+:[0-9]+",
    ),
    example("mail.example.com:587"),
]
SecretUrl = Annotated[SecretSource, AfterValidator(_url)]


class Email(Section):
    to: tuple[Mailbox, ...] = Field(min_length=1)
    sender: Mailbox
    """The sender address."""
    smarthost: MailServer
    """The mail server and its port, such as mail.example.com:587."""
    user: PlainText = ""
    password: SecretSource | None = None
    """The password of `user`."""
    require_tls: bool = True


class Slack(Section):
    url: SecretUrl
    """The URL of the incoming webhook. It is a secret: everyone who has it can post there."""
    channel: PlainText = ""
    """Default: the channel of the webhook."""


class Webhook(Section):
    url: SecretUrl
    """The URL to which Alertmanager posts JSON. Plain text is fine if the URL contains no key."""


class PagerDuty(Section):
    routing_key: SecretSource
    """The routing key of an integration of type Events API v2."""


class Chat(Section):
    url: SecretUrl
    """The URL of the channel's webhook. It is a secret: everyone who has it can post there."""


class Telegram(Section):
    bot_token: SecretSource
    chat_id: int
    """The number of the chat; that of a group is negative."""
    api_url: Url | None = None
    """Default: https://api.telegram.org."""


class Opsgenie(Section):
    api_key: SecretSource
    api_url: Url | None = None
    """Default: https://api.opsgenie.com/. Accounts in Europe need https://api.eu.opsgenie.com/."""


class Receiver(Section):
    """One or more notification channels. Without a receiver nobody is notified of alerts."""

    name: DnsName
    email: Email | None = None
    slack: Slack | None = None
    webhook: Webhook | None = None
    pagerduty: PagerDuty | None = None
    msteams: Chat | None = None
    """Microsoft Teams, by the webhook of a workflow. It needs Alertmanager 0.28 or later."""
    discord: Chat | None = None
    telegram: Telegram | None = None
    opsgenie: Opsgenie | None = None
    config: FileName | None = None
    """Any other channel: a file with Alertmanager's own settings of a receiver, such as `pushover_configs`. It is
    treated as a secret."""
    severities: tuple[Severity, ...] = ("critical", "warning")
    """The severities of the alerts that it gets. An alert without one, or with one of your own that no receiver lists,
    counts as `warning`. Test alerts go to every receiver."""
    team: NamespaceName | None = None
    """It gets only the alerts about this team's namespace, such as those of its schedules and endpoints."""
    watchdog: bool = False
    """True: it gets only the Watchdog alert, every five minutes, for a service that raises an alarm when it stops."""

    @model_validator(mode="after")
    def _has_a_channel(self) -> Receiver:
        if not (self.channels or self.config):
            known = ", ".join(f"`{name}`" for name in _SECRETS)
            raise ValueError(f"a receiver needs at least one of {known} and `config`")
        if self.team and self.watchdog:
            raise ValueError("the Watchdog alert belongs to no team")
        return self

    @property
    def channels(self) -> dict[str, SecretSource | None]:
        """The names of those that it has, `config` aside, each with its secret."""
        return {name: getattr(one, key) for name, key in _SECRETS.items() if (one := getattr(self, name))}

    def gets(self, severity: str, everybody: Iterable[Receiver]) -> bool:
        """Whether it is notified of an alert with this severity; empty for an alert without one."""
        if self.watchdog or "warning" not in self.severities:
            return not self.watchdog and severity in self.severities
        return severity not in others_of(self, everybody)


_SECRETS = {
    "email": "password", "slack": "url", "pagerduty": "routing_key", "webhook": "url", "msteams": "url",
    "discord": "url", "telegram": "bot_token", "opsgenie": "api_key",
}  # fmt: skip


def others_of(receiver: Receiver, everybody: Iterable[Receiver]) -> list[str]:
    """The severities that do not count as `warning`, and that this receiver does not list."""
    listed = (severity for one in everybody if not one.watchdog for severity in one.severities)
    return [one for one in dict.fromkeys((*KNOWN_SEVERITIES, *listed)) if one not in receiver.severities]
