"""Targets of Prometheus outside the cluster."""

from __future__ import annotations

from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from mlops_infra.model.sections.base import FileName, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.units import Span
from mlops_infra.model.sections.values import PlainText, Server, Text, example, matches

__all__ = ["ScrapeJob"]

JobName = Annotated[
    str, matches(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}", "a name of letters, digits, `_`, `.` and `-`"), example("nas")
]
UrlPath = Annotated[str, matches(r"/[\w./~%+@=,:-]*", "a path such as /metrics, without a query"), example("/metrics")]
LabelName = Annotated[
    str, matches(r"(?!__)[A-Za-z_][A-Za-z0-9_]*", "the name of a label: letters, digits and `_`"), example("rack")
]


class ScrapeJob(Section):
    """Targets that are scraped in the same way. Prometheus connects to them from its pod."""

    name: JobName
    """The label `job`."""
    targets: tuple[Server, ...] = Field(min_length=1)
    """Names or addresses with their ports, such as `nas.example.com:9100`."""
    path: UrlPath = "/metrics"
    params: dict[PlainText, Text] = Field(default_factory=dict)
    """The query of the URL."""
    scheme: Literal["http", "https"] = "http"
    interval: Span | None = None
    """Default: `prometheus.scrape_interval`."""
    labels: dict[LabelName, Text] = Field(default_factory=dict)
    """Added to all samples."""
    user: PlainText = ""
    password: SecretSource | None = None
    """The password of `user`."""
    token: SecretSource | None = None
    """A bearer token, instead of a password."""
    ca_file: FileName | None = None
    """The CA certificate of the targets, relative to cluster.yaml, if it is not a public one."""
    verify: bool = True
    """False: the certificates of the targets are not checked."""

    @model_validator(mode="after")
    def _has_one_login(self) -> Self:
        if bool(self.user) != bool(self.password) or (self.password and self.token):
            raise ValueError("a login is either `user` with `password`, or `token`")
        return self
