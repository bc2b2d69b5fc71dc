"""Types of the text values in cluster.yaml: each says which text is allowed, and gives an example.

The values end up in shell scripts, systemd units and configuration files that root runs or reads. The writers of these
files quote the values; these types refuse text that cannot be what the key asks for, such as `$(command)` in a URL.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator, Field, ValidationInfo

from mlops_infra.model.sections.ranges import Range, is_address, parse_address, parse_network

__all__ = [
    "ANY",
    "ANY_URL",
    "WORD",
    "Address",
    "AddressRange",
    "AnyText",
    "AptName",
    "Bucket",
    "Calendar",
    "CertificateName",
    "Cidr",
    "ClaimPattern",
    "ClusterName",
    "DestinationName",
    "DnsName",
    "FeatureGate",
    "Fingerprint",
    "FlagName",
    "HostKeyFingerprint",
    "HostOrAddress",
    "Image",
    "Interface",
    "KernelValue",
    "LabelValue",
    "LoginName",
    "MirrorUrl",
    "ModuleName",
    "NamespaceName",
    "NodeName",
    "ObjectPrefix",
    "Options",
    "PackageName",
    "PlainText",
    "PreflightError",
    "ProxyExclusion",
    "QualifiedName",
    "Reading",
    "Region",
    "Registry",
    "RemotePath",
    "Server",
    "Settings",
    "StoragePath",
    "SysctlKey",
    "Text",
    "Url",
    "UserName",
    "Version",
    "check_mirror_url",
    "check_url",
    "checked",
    "example",
    "is_dns_name",
    "matches",
]

DNS_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
ANY, WORD, ANY_URL = ".*", r"[^\s:]+", r"https?://([^\s/\[\]]+|\[[0-9A-Fa-f:.]+\](:[0-9]+)?)(/\S*)?"
_WITH_ZONE = r"[0-9A-Fa-f:]+%[\w.-]+"
"""Wider patterns, which the file of a running platform may match."""


@dataclass(frozen=True, slots=True)
class AnyText:
    """Marks a field that accepts any printable text; `reason` says why that is safe."""

    reason: str


@dataclass(frozen=True, slots=True)
class Reading:
    """The context of a validation. `as_released`: types accept what a running platform may have. `network`: the
    hosts' network, which completes short ranges."""

    as_released: bool = False
    network: str = ""


def checked(check: Callable[[str], str], released: str | None = None) -> AfterValidator:
    """`released`: the pattern of what a running platform may have, if that is more than `check` accepts."""

    def validate(value: str, info: ValidationInfo) -> str:
        try:
            return check(value)
        except ValueError:
            if released and info.context and info.context.as_released and re.fullmatch(released, value, re.DOTALL):
                return value
            raise

    return AfterValidator(validate)


def matches(pattern: str, wanted: str, released: str | None = None) -> AfterValidator:
    """Accepts text that the whole pattern matches; `wanted` completes the message "`x` is not …"."""
    compiled = re.compile(pattern)

    def validate(value: str) -> str:
        if not compiled.fullmatch(value):
            raise ValueError(f"`{value}` is not {wanted}")
        return value

    return checked(validate, released)


def example(text: str) -> Any:
    """An allowed value: editors show it, and a test checks it."""
    return Field(json_schema_extra={"examples": [text]})


def _address(value: str) -> str:
    return str(parse_address(value))


def _cidr(value: str) -> str:
    return str(parse_network(value))


def _address_range(value: str, info: ValidationInfo) -> str:
    """Short forms are completed: MetalLB reads only whole addresses and networks."""
    found = Range.parse(value, info.context.network if info.context else "")
    first, _, last = value.partition("-")
    return value if "/" in value or (is_address(first.strip(" \t")) and is_address(last.strip(" \t"))) else str(found)


def is_dns_name(value: str) -> bool:
    """Whether this is an RFC 1123 subdomain: lower-case labels of letters, digits and hyphens, 253 in all."""
    return len(value) <= 253 and all(DNS_LABEL.fullmatch(label) for label in value.split("."))


def _dns_name(value: str) -> str:
    if not is_dns_name(value):
        raise ValueError(
            f"`{value}` is not an RFC 1123 name: lower-case letters, digits, `-` and `.` only{_suggestion(value)}"
        )
    return value


def _node_name(value: str) -> str:
    # The kubelet also writes the name into the label kubernetes.io/hostname, which is limited to 63 characters.
    if len(value) > 63:
        raise ValueError(f"`{value}` is longer than 63 characters, the limit for the name of a node")
    return _dns_name(value)


def _label(value: str) -> str:
    if not DNS_LABEL.fullmatch(value):
        raise ValueError(
            f"`{value}` is not an RFC 1123 label: lower-case letters, digits and `-` only{_suggestion(value)}"
        )
    return value


def _suggestion(value: str) -> str:
    """The same name with the characters that DNS allows; of a URL, its host."""
    url = re.match(r"\w+://([^/:]+)", value)
    tidy = re.sub(r"[^a-z0-9.-]+", "-", (url[1] if url else value).lower()).strip("-.")
    return f"; did you mean `{tidy}`?" if tidy and tidy != value and is_dns_name(tidy) else ""


_AROUND_HOST = re.compile(r"^\s*(\w+://)?([^@/]*@)?|/.*$|\.?\s*$")
"""What URLs, logins and networks have beside the host and its port."""


def _host_or_address(value: str) -> str:
    if not value:
        raise ValueError("it is empty")
    if "%" in value:
        return _address(value)
    if host := _host(value):
        return host
    try:
        parse_network(value)
    except ValueError:
        inner = _AROUND_HOST.sub("", value)
        host = _host(inner.strip("[]")) or _host(re.sub(r":\d+$", "", inner).strip("[]"))
        hint = f": write `{host}`" if host else ""
        raise ValueError(f"`{value}` is neither an IP address nor a DNS name{hint}") from None
    raise ValueError(f"`{value}` is a network, not an address")


def _host(value: str) -> str:
    """The address or name in its normal form; empty if it is neither."""
    if ":" in value or re.fullmatch(r"[0-9.]+", value):
        try:
            return _address(value)
        except ValueError:
            return ""
    # Kubernetes accepts names in lower case only, and DNS ignores the case.
    return value.lower() if is_dns_name(value.lower()) else ""


def _certificate_name(value: str) -> str:
    if value.startswith("*.") and is_dns_name(value[2:].lower()):
        return value.lower()
    return _host_or_address(value)


_URL = re.compile(r"https?://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(:(?P<port>[0-9]{1,5}))?(/[A-Za-z0-9._~%+@=,:!/-]*)?")


def check_url(value: str) -> str:
    """Returns an http or https URL unchanged. Raises ValueError where it has anything but host, port and path."""
    if re.match(r"https?://[^/]*@", value):
        raise ValueError("a URL must not contain a user name and a password: set them in `mirrors.credentials`")
    if not re.match("https?://", value):
        raise ValueError(f"`{value}` is not a URL that begins with http:// or https://")
    found = _URL.fullmatch(value)
    if not found or not 0 < int(found["port"] or 80) < 65536:
        raise ValueError(
            f"`{value}` is not a valid URL: check its host and port; the path may contain letters, digits "
            "and `.` `_` `~` `%` `+` `@` `=` `,` `:` `!` `-`"
        )
    return value


def check_mirror_url(value: str) -> str:
    """Like `check_url`, but a query is only a warning."""
    start, _, query = value.partition("?")
    check_url(start if re.fullmatch(r"[A-Za-z0-9._~%+@=,:!/&-]*", query) else value)
    return value


def _version(value: str) -> str:
    if value.startswith("v"):
        raise ValueError(f"`{value}` has a leading v: write `{value[1:]}`")
    if not re.fullmatch(r"[0-9]+\.[0-9]+\.[0-9]+", value):
        raise ValueError(f"`{value}` is not a whole version such as 1.31.4")
    return value


def _flag(value: str) -> str:
    if value.startswith("-"):
        raise ValueError(f"`{value}` has leading dashes: write `{value.lstrip('-')}`")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", value):
        raise ValueError(f"`{value}` is not the name of a flag such as `audit-log-maxage`")
    return value


def _text(value: Any) -> Any:
    # People write `gpu: true`; Kubernetes and sysctl take text.
    return str(value).lower() if isinstance(value, bool) else value


def _decimal(value: Any) -> Any:
    # The kernel does not read all spellings of numbers that YAML has.
    return int(value) if isinstance(value, int) and not isinstance(value, bool) else value


_AS_TEXT = BeforeValidator(_text, json_schema_input_type=str | float | bool)

Address = Annotated[str, AfterValidator(_address), example("10.110.190.21")]
AddressRange = Annotated[str, AfterValidator(_address_range), example("10.110.190.100-10.110.190.110")]
Cidr = Annotated[str, AfterValidator(_cidr), example("10.244.0.0/16")]
HostOrAddress = Annotated[str, checked(_host_or_address, _WITH_ZONE), example("api.example.com")]
CertificateName = Annotated[str, checked(_certificate_name, _WITH_ZONE), example("*.example.com")]
"""Like `HostOrAddress`, and wildcards."""
DnsName = Annotated[str, AfterValidator(_dns_name), example("cluster.local")]
"""An RFC 1123 subdomain."""
NodeName = Annotated[str, AfterValidator(_node_name), example("worker-1")]
"""What Kubernetes accepts for a node: an RFC 1123 subdomain of at most 63 characters."""
NamespaceName = Annotated[str, AfterValidator(_label), example("apps")]
ClusterName = Annotated[str, AfterValidator(_label), example("mlops")]
Interface = Annotated[
    str,
    matches(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}", "the name of a network interface such as eth0", r"[^\s/:]{1,15}"),
    example("eth0"),
]
UserName = Annotated[
    str,
    matches(r"[A-Za-z0-9_][A-Za-z0-9_.@+\\-]*", r"a user name such as ubuntu, ops@example.com or EXAMPLE\ops", WORD),
    example("ubuntu"),
]
LoginName = Annotated[
    str, matches(r"[A-Za-z0-9._@+-]+", "a user name of letters, digits and `.` `_` `@` `+` `-`", WORD), example("admin")
]
"""A user of a web page."""
Url = Annotated[str, checked(check_url, ANY_URL), example("https://mirror.example.com/files")]
"""http or https, with host, port and path: no credentials, query or fragment."""
MirrorUrl = Annotated[str, checked(check_mirror_url, ANY_URL), example("https://mirror.example.com/files")]
Registry = Annotated[
    str,
    matches(
        r"_default|([A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?", "a registry such as docker.io", ANY
    ),
    example("registry.k8s.io"),
]
"""The first part of image names, with a port where they have one; containerd reads `_default` for all registries."""
Server = Annotated[
    str,
    matches(
        r"([A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?",
        "a host name or address, with a port if needed, such as mirror.example.com:8443",
    ),
    example("mirror.example.com:8443"),
]
Image = Annotated[
    str,
    matches(
        r"(([A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?/)?[a-z0-9][a-z0-9._/-]*"
        r"(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?(@sha256:[0-9a-f]+)?",
        "an image such as registry.example.com/name:v1.2.3 or registry.example.com/name@sha256:…",
        ANY,
    ),
    example("registry.example.com/traefik:v3.7.13"),
]
AptName = Annotated[
    str,
    matches(
        r"(?!(debian|ubuntu)$)[A-Za-z0-9][A-Za-z0-9_.-]*",
        "a name of letters, digits, `_`, `.` and `-` (`debian` and `ubuntu` are files of the distribution)",
        WORD,
    ),
    example("site"),
]
Fingerprint = Annotated[
    str,
    matches(r"([0-9A-Fa-f] *){40}", "the fingerprint of an OpenPGP key: 40 hexadecimal digits", ANY),
    example("9DC858229FC7DD38854AE2D88D81803C0EBFCD88"),
]
HostKeyFingerprint = Annotated[
    str,
    matches(r"(SHA256:)?[A-Za-z0-9+/]+=?", "a fingerprint as `ssh-keygen -lf` prints it: `SHA256:…`", ANY),
    example("SHA256:2RrAhdzqT5nPHQvX1f3fcH2iRGkoJ5IwZvRrSk2cY0A"),
]
PackageName = Annotated[
    str,
    matches(r"[a-z0-9][a-z0-9+.-]+", "the name of a Debian package (one name, no version)"),
    example("nfs-common"),
]
SysctlKey = Annotated[
    str,
    matches(r"(?!.*\.\.)[A-Za-z0-9_./@-]+", "a kernel setting such as net.ipv4.ip_forward (no spaces)"),
    example("vm.max_map_count"),
]
ModuleName = Annotated[str, matches(r"[A-Za-z0-9_-]+", "the name of a kernel module"), example("ip_vs")]
Options = Annotated[
    str, matches(r"[A-Za-z0-9 ._/:=,@+-]*", "a list of command-line options such as `-x -F 1`", ANY), example("-x -F 1")
]
Calendar = Annotated[
    str,
    matches(
        r"[A-Za-z0-9*][A-Za-z0-9 *,.:/~_+-]*", "a time such as `*-*-* 02:00:00` or `Sun 03:00` (systemd.time(7))", ANY
    ),
    example("*-*-* 02:00:00"),
]
Region = Annotated[
    str,
    matches(r"[A-Za-z0-9][A-Za-z0-9._-]*", "the region of a bucket such as us-east-1", WORD),
    example("eu-central-1"),
]
Bucket = Annotated[
    str,
    matches(r"[A-Za-z0-9][A-Za-z0-9._-]*", "the name of a bucket: letters, digits, `.` and `-`", WORD),
    example("vault"),
]
ObjectPrefix = Annotated[
    str,
    matches(r"[A-Za-z0-9 ._=+@/-]*", "a prefix of letters, digits, spaces and `.` `_` `=` `+` `@` `/` `-`", ANY),
    example("platform/"),
]
RemotePath = Annotated[
    str,
    matches(
        r"/[\w./%+@=,:&~-]*",
        "an absolute path without spaces, quotes and characters special to a shell",
        r"/[^\s'\"\\]*",
    ),
    example("/srv/backups"),
]
StoragePath = Annotated[
    str,
    matches(r"/[A-Za-z0-9._/-]+", "an absolute path of letters, digits, `.`, `_` and `-`"),
    example("/srv/volumes"),
]
ClaimPattern = Annotated[
    str, matches(r"[a-z0-9*-]+/[a-z0-9*.-]+", "a claim as NAMESPACE/NAME, such as `shop/*`"), example("shop/database")
]
DestinationName = Annotated[
    str,
    matches(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?", "a name of lower-case letters, digits and `-`, at most 32"),
    example("vault"),
]
FlagName = Annotated[str, checked(_flag, ANY), example("audit-log-maxage")]
"""A command-line flag without its dashes."""
FeatureGate = Annotated[
    str, matches(r"[A-Za-z0-9]+", "the name of a feature gate", ANY), example("ControlPlaneKubeletLocalMode")
]
PreflightError = Annotated[
    str,
    matches(r"[A-Za-z0-9._-]+", "the name of one of kubeadm's preflight errors such as `Swap`", ANY),
    example("Swap"),
]
ProxyExclusion = Annotated[
    str,
    matches(r"\.?[A-Za-z0-9][A-Za-z0-9.:-]*(/[0-9]{1,3})?", "a name, a domain such as `.example.com`, or a network"),
    example(".example.com"),
]
Version = Annotated[str, AfterValidator(_version), example("1.31.4")]
QualifiedName = Annotated[
    str,
    matches(
        r"([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?",
        "a label key such as `gpu` or `example.com/gpu`",
    ),
    example("example.com/gpu"),
]
LabelValue = Annotated[
    str,
    _AS_TEXT,
    matches(r"([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?", "a label value: letters, digits, `-`, `_`, `.`"),
    example("nvidia"),
]
Text = Annotated[str, _AS_TEXT, AnyText("values of flags and kernel settings are free; the writers quote them")]
"""Any text; it may be written as a number or a boolean."""
KernelValue = Annotated[Text, BeforeValidator(_decimal)]
PlainText = Annotated[str, AnyText("written by a YAML or JSON writer, or opened as a path on the workstation")]
Settings = Annotated[dict[str, Any], AnyText("merged into a file that a YAML or TOML writer writes")]
"""Fields of another program's configuration file."""
