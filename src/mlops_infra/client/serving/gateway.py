"""The configuration of HAProxy in front of each replica. docs/reference/endpoints.md says what callers get."""

from __future__ import annotations

import json
import re
from typing import Literal

from mlops_infra.client.serving.gateway_filters import lua_source
from mlops_infra.pod.contract.names import (
    ADMIN_SOCKET,
    ENGINE_PATHS,
    GATEWAY_PORT,
    KEY_MAP,
    LAST_USE,
    LOADED,
    LOG_SOCKET,
    REPLAY_HEADER,
    REQUEST_ID_HEADER,
    VERSION_HEADER,
)
from mlops_infra.pod.contract.order import Gateway
from mlops_infra.pod.contract.sleep import probe_paths
from mlops_infra.pod.serving import sample
from mlops_infra.pod.serving.request_log import FORMAT

Program = Literal["model", "engine", "http", "grpc"]
CONFIG_FILE, LUA_FILE = "haproxy.cfg", "limit.lua"
MOST_MEBIBYTES = 100
_TOO_LARGE = f"The request is larger than {MOST_MEBIBYTES} MiB."
_CONNECTIONS = {
    # It keeps idle connections for longer than HAProxy does.
    "model": "http-reuse always",
    # Servers close idle connections, gunicorn after 2 s, and a request that is sent just then would fail.
    "http": "option http-server-close",
    "engine": "option http-server-close",
    "grpc": "default-server proto h2",
}
_SAMPLED = ("model", "engine")
"""The programs whose requests are replayed. A user's own server may have side effects."""


def files(gateway: Gateway, program: Program, bind: str = f":{GATEWAY_PORT}") -> dict[str, str]:
    """Returns the texts of HAProxy's files by their names."""
    sections = [_process(gateway, program), _frontend(gateway, program, bind), _backend("program", gateway, program)]
    if program != "grpc":
        sections.append(f"{_backend('chunked', gateway, program)}  filter lua.limit\n")
    if program in _SAMPLED:
        sections.append(f"{_backend('sampled', gateway, program)}  filter lua.limit\n  filter lua.sample\n")
    return {
        CONFIG_FILE: "\n".join(sections),
        LUA_FILE: lua_source(MOST_MEBIBYTES * 2**20, _error_body(_TOO_LARGE, program), gateway.record_share),
        KEY_MAP: "# The helper fills this map in memory.\n",
    }


def _error_body(text: str, program: Program) -> str:
    # OpenAI's clients look for the text there.
    error = {"message": text} if program == "engine" else text
    return json.dumps({"error": error})


def _error(text: str, program: Program) -> str:
    """Returns the end of a rule that answers with this error, which a page of any origin may read."""
    return f"content-type application/json string '{_error_body(text, program)}' hdr access-control-allow-origin *"


def _process(gateway: Gateway, program: Program) -> str:
    tables = "".join(
        f"\nbackend {name}\n  stick-table type integer size 100k expire 10s store conn_cur\n"
        for name in ("started", "answered", "upgraded")
    )
    return f"""\
global
  # Otherwise it takes a thread for each CPU of the node, and memory for all the files that it may open.
  nbthread 1
  maxconn 4000
  tune.bufsize 32768
  hard-stop-after 30s
  stats socket {gateway.sockets}/{ADMIN_SOCKET} mode 600 level admin
  lua-load {gateway.files}/{LUA_FILE}

ring requests
  format raw
  size 4194304
  timeout connect 1s
  timeout server 1h
  server helper {gateway.sockets}/{LOG_SOCKET}

defaults
  mode http
  option abortonclose
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  timeout tunnel 4h
  timeout http-request 1m
  # The ingress controller has to be the one that closes an idle connection.
  timeout http-keep-alive 10m
  http-error status 502 {_error("The program did not answer.", program)}
  http-error status 503 {_error("The program did not answer.", program)}

# The requests under way, those of them whose answer has begun, and the WebSockets, by the second of their start.\
{tables}"""


def _frontend(gateway: Gateway, program: Program, bind: str) -> str:
    rules = [f"bind {bind}", "log ring@requests local0", f"log-format '{FORMAT}'", "option http-ignore-probes"]
    rules += [
        "unique-id-format %[uuid]",
        f"http-request set-header {REQUEST_ID_HEADER} %[unique-id]",
        f"http-after-response set-header {REQUEST_ID_HEADER} %[unique-id]",
        f"http-after-response set-header {VERSION_HEADER} {gateway.version}",
    ]
    if gateway.record_share:
        rules.append("filter lua.record")
    if program != "model":
        # Otherwise the kernel holds each piece of a streamed answer back for 200 ms, to fill its packet.
        rules.append("option http-no-delay")
    if program in ("http", "engine"):
        rules.append("filter lua.whole")
    if gateway.keys or program in ("model", "engine"):
        rules += preflight_rules()
    if gateway.keys:
        rules += _key_check(f"{gateway.files}/{KEY_MAP}", program)
    if program == "engine":
        rules.append(f"acl is_public path {ENGINE_PATHS}")
        not_found = _error(f"The paths are {ENGINE_PATHS}.", program)
        rules.append(f"http-request return status 404 {not_found} if !is_public")
        # Only an engine's events are counted: those of another program may have any size.
        rules.append("http-request set-var(txn.tokens) int(0)")
    if gateway.may_sleep:
        # With other characters --health could be taken for configuration.
        paths = probe_paths(gateway.health, is_engine=program == "engine")
        probes = " ".join(path for path in paths if re.fullmatch(r"[\w/.:-]+", path, re.ASCII))
        is_probe = f"{{ path {probes} }}"
        if program != "grpc":
            is_probe += " METH_GET"
        rules.append(f"http-request set-var({LAST_USE}) date unless {is_probe}")
    rules += [
        f"http-request del-header {REPLAY_HEADER}",
        f"acl is_too_large req.hdr_val(content-length) gt {MOST_MEBIBYTES * 2**20}",
        f"http-request return status 413 {_error(_TOO_LARGE, program)} if is_too_large",
        "http-request set-var(txn.second) date",
        "http-request track-sc0 var(txn.second) table started",
        "http-response track-sc1 var(txn.second) table answered",
        "http-response track-sc2 var(txn.second) table upgraded if { status 101 }",
        "http-response set-var(txn.answered) bool(true)",
        "acl is_stream res.hdr(content-type) -m beg text/event-stream application/grpc",
        "http-response set-var(txn.stream) bool(true) if is_stream",
        "http-response set-var(txn.grpc) res.hdr_val(grpc-status)",
        "# 503 is left to the program, which says with it that it is overloaded.",
        "http-after-response set-status 502 if { status 503 } !{ var(txn.answered) -m found }",
    ]
    if program in ("model", "engine"):
        rules.append("http-response set-header access-control-allow-origin *")
        rules.append(f"http-response set-header access-control-expose-headers {VERSION_HEADER},{REQUEST_ID_HEADER}")
    if program in _SAMPLED:
        rules += [
            "# Only so many pay for the filter.",
            "acl skips_sample be_sess_rate(sampled) ge 30",
            "acl skips_sample be_conn(sampled) ge 30",
            f"acl skips_sample req.hdr_val(content-length) gt {sample.LARGEST_BODY}",
            "use_backend sampled if !skips_sample METH_POST",
        ]
    if program != "grpc":
        rules.append("use_backend chunked if { req.hdr(transfer-encoding) -m found }")
    return "".join(("frontend callers\n", *(f"  {rule}\n" for rule in rules), "  default_backend program\n"))


def preflight_rules(condition: str = "") -> list[str]:
    """Returns the rules that answer a browser's preflight. It has no key, so the program must not see it.

    They do not allow credentials: a page has to know the key, and cannot use the password that the browser keeps.
    """
    is_preflight = "METH_OPTIONS { req.hdr(origin) -m found } { req.hdr(access-control-request-method) -m found }"
    is_preflight += condition
    allowed = {
        "allow-origin": "*",
        "allow-methods": "%[req.fhdr(access-control-request-method)]",
        "allow-headers": "%[req.fhdr(access-control-request-headers)]",
        "max-age": "3600",
    }
    headers = " ".join(f"hdr access-control-{name} {value}" for name, value in allowed.items())
    return [
        "# As successes they would hide the failures of a canary.",
        f"http-request set-log-level silent if {is_preflight}",
        f"http-request return status 204 {headers} if {is_preflight}",
    ]


def _key_check(key_map: str, program: Program) -> list[str]:
    no_key = _error("This endpoint needs `Authorization: Bearer KEY`, with a key that is valid.", program)
    challenge = "hdr www-authenticate 'Basic realm=\"Enter the key as the password\"'"
    elsewhere = _error("A page of another origin has to send `Authorization: Bearer KEY`.", program)
    known = f"sha2(256),hex,map_str({key_map})"
    rules = []
    if program == "engine":
        # Anthropic's clients send the key there.
        rules += [f"http-request set-var(txn.key) req.fhdr(x-api-key),{known}", "http-request del-header x-api-key"]
    return [
        *rules,
        f"acl has_keys str({LOADED}),map_str({key_map}) -m found",
        f"http-request return status 503 {_error('The gateway is starting.', program)} if !has_keys",
        "acl is_password req.fhdr(authorization) -i -m beg basic",
        f"http-request set-var(txn.key) http_auth_bearer,{known} if !is_password",
        f"http-request set-var(txn.key) http_auth_pass,{known} if is_password",
        f"http-request return status 401 {no_key} {challenge} if !{{ var(txn.key) -m found }}",
        "# A browser adds its password also to the forms and WebSockets of other sites.",
        "http-request set-var(txn.host) req.hdr(host) if is_password",
        "acl has_origin req.hdr(origin) -m found",
        "acl is_own_origin req.fhdr(origin),field(3,/),strcmp(txn.host) eq 0",
        f"http-request return status 403 {elsewhere} if is_password has_origin !is_own_origin",
        "http-request del-header authorization",
    ]


def _backend(name: str, gateway: Gateway, program: Program) -> str:
    return f"""\
backend {name}
  {_CONNECTIONS[program]}
  # A server that is told to listen on localhost may choose either address.
  balance first
  retries 1
  option redispatch 1
  server ipv4 127.0.0.1:{gateway.port}
  server ipv6 [::1]:{gateway.port}
"""
