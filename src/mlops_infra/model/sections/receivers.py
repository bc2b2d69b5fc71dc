"""Receivers of alerts."""

from __future__ import annotations

import re
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, model_validator

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.values import DnsName, PlainText, example, matches

__all__ = ["Email", "PagerDuty", "Receiver", "Slack", "Webhook"]

Severity = Literal["critical", "warning", "info"]


def _url(source: SecretSource) -> SecretSource:
    # The text is not repeated: it may contain a key.
    if source.value is not None and not re.match(r"https?://[^/]", source.value):
        raise ValueError("it is not a URL that begins with http:// or https://")
    return source


Mailbox = Annotated[
    str,
    matches(r"[A-Za-z0-9.!#%&'*+/=?^_|~-]+@[A-Za-z0-9][A-Za-z0-9.-]*", "one address such as ops@example.com"),
    example("ops@example.com"),
]
MailServer = Annotated[
    str,
    matches(
        r"([A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\]):[0-9]{1,5}",
        "a mail server with its port, such as mail.example.com:587",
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


class Receiver(Section):
    """One or more notification channels. Without a receiver nobody is notified of alerts."""

    name: DnsName
    email: Email | None = None
    slack: Slack | None = None
    webhook: Webhook | None = None
    pagerduty: PagerDuty | None = None
    severities: tuple[Severity, ...] = ("critical", "warning")
    """The severities of the alerts that it gets. Test alerts go to every receiver."""
    watchdog: bool = False
    """True: it gets only the Watchdog alert, every five minutes, for a service that raises an alarm when it stops."""

    @model_validator(mode="after")
    def _has_a_channel(self) -> Receiver:
        if not (self.email or self.slack or self.webhook or self.pagerduty):
            raise ValueError("a receiver needs at least one of `email`, `slack`, `webhook` and `pagerduty`")
        return self
