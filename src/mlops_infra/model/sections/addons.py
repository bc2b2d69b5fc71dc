"""The user's own add-ons: Helm charts and manifests."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BeforeValidator, Field, model_validator

from mlops_infra.model.sections.base import FileName, Section, Several
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.values import AnyText, Image, NamespaceName, example, matches

__all__ = ["MANIFEST_SUFFIXES", "Chart", "UserAddon"]

MANIFEST_SUFFIXES = (".yaml", ".yml", ".json")
_LISTED = BeforeValidator(lambda given: [given] if isinstance(given, str) else given)
_WHOLE_FOLDERS = Several(("",))
Name = Annotated[
    str,
    matches(r"[a-z0-9]([a-z0-9-]{0,51}[a-z0-9])?", "a name of at most 53 lower-case letters, digits and `-`"),
    example("cert-manager"),
]
_Repository = Annotated[
    str,
    matches(r"(https?|oci)://[A-Za-z0-9.:\[\]-]+(/[A-Za-z0-9._~%/+-]*)?", "a URL with https://, http:// or oci://"),
    example("oci://quay.io/jetstack/charts"),
]
_ChartName = Annotated[str, matches(r"[A-Za-z0-9][A-Za-z0-9._-]*", "the name of a chart"), example("cert-manager")]
_ChartVersion = Annotated[
    str,
    matches(r"v?[0-9]+\.[0-9]+\.[0-9]+([+-][A-Za-z0-9.+-]+)?", "one exact version such as 1.21.3"),
    example("1.21.3"),
]
_ValuePath = Annotated[
    str,
    matches(r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*", "keys joined by dots, such as auth.password"),
    example("auth.password"),
]
_User = Annotated[
    str, matches(r"[^\s:]+", "a user name without spaces and colons"), AnyText("written by a JSON writer, for Helm")
]


class Chart(Section):
    """`repository`, `name` and `version`; or a `path`. Plain text instead of the mapping is a `path`."""

    path: Annotated[FileName | None, _WHOLE_FOLDERS] = None
    """A folder with Chart.yaml, or an archive, relative to cluster.yaml."""
    repository: _Repository | None = None
    """A chart repository or an OCI registry, without the name of the chart."""
    name: _ChartName | None = None
    version: _ChartVersion | None = None
    user: _User | None = None
    """The login at the repository."""
    password: SecretSource | None = None
    ca_file: FileName | None = None
    """The CA of the repository's certificate."""
    plain_http: bool = False
    """True: the OCI registry has no TLS."""

    @model_validator(mode="before")
    @classmethod
    def _plain_text_is_a_path(cls, given: Any) -> Any:
        return {"path": given} if isinstance(given, str) else given

    @model_validator(mode="after")
    def _has_one_source(self) -> Chart:
        remote = (self.repository, self.name, self.version)
        if any(remote) if self.path and "://" not in self.path else not all(remote):
            raise ValueError(
                "a chart needs `repository`, `name` and `version`, or else the path of a folder or an archive"
            )
        if bool(self.user) != bool(self.password):
            raise ValueError("`user` and `password` must be set together")
        return self


class UserAddon(Section):
    """A Helm release (`chart`), or objects (`manifests`)."""

    name: Name
    """Also that of the Helm release."""
    namespace: NamespaceName = "default"
    """Of the release, and of objects that name none. It is created if it is missing."""
    chart: Chart | None = None
    values: Annotated[tuple[FileName, ...], _LISTED] = ()
    """Files with values for the chart. Later ones take precedence."""
    secrets: dict[_ValuePath, SecretSource] = Field(default_factory=dict)
    """Values of the chart from files or variables, such as `auth.password: {env: DB_PASSWORD}`."""
    manifests: Annotated[tuple[FileName, ...], _LISTED, _WHOLE_FOLDERS] = ()
    """Files, folders or patterns. A folder with a kustomization.yaml is built with kustomize."""
    needs: tuple[Name, ...] = ()
    """Add-ons that must be ready before this one is applied."""
    adopt: bool = False
    """True: a release or objects that somebody else installed are taken over."""
    wait: bool = True
    """False: `up` does not wait for its pods, and a chart is not rolled back when they do not start."""
    timeout: int = Field(240, ge=10, le=1800)
    """Seconds without progress after which the wait fails."""
    images: tuple[Image, ...] = ()
    """For `mirror build`: images that no object names, such as those that an operator starts."""

    @model_validator(mode="after")
    def _has_one_kind(self) -> UserAddon:
        if bool(self.chart) == bool(self.manifests):
            raise ValueError("an add-on needs either `chart` or `manifests`")
        if self.manifests and (self.values or self.secrets):
            raise ValueError("`values` and `secrets` are for a chart")
        if any(one and one.generate for one in (*self.secrets.values(), self.chart and self.chart.password)):
            raise ValueError("the secrets of add-ons are not generated: use `file` or `env`")
        return self
