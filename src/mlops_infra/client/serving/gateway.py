"""The configuration of HAProxy in front of each replica. docs/reference/endpoints.md says what callers get."""

from __future__ import annotations

import json
from typing import Literal

from mlops_infra.pod.contract.names import ADMIN_SOCKET, GATEWAY_PORT, KEY_MAP, LOADED, LOG_SOCKET, REPLAY_HEADER
from mlops_infra.pod.contract.order import Gateway
from mlops_infra.pod.serving import sample
from mlops_infra.pod.serving.request_log import FORMAT

Program = Literal["model", "engine", "http", "grpc"]
CONFIG_FILE, LUA_FILE = "haproxy.cfg", "limit.lua"
MOST_MEBIBYTES = 100
_TOO_LARGE = f"The request is larger than {MOST_MEBIBYTES} MiB."
_PUBLIC_PATHS = (
    "/v1/models /v1/chat/completions /v1/completions /v1/embeddings /v1/responses /v1/rerank /v2/rerank "
    "/v1/messages /v1/messages/count_tokens /v1/audio/transcriptions /v1/audio/translations /health"
)
"""Those of a language model's engine. On the same port it can be paused, and be given other weights."""
_CONNECTIONS = {
    # It keeps idle connections for longer than HAProxy does.
    "model": "http-reuse always",
    # Servers close idle connections, gunicorn after 2 s, and a request that is sent just then would fail.
    "http": "option http-server-close",
    "engine": "option http-server-close",
    "grpc": "default-server proto h2",
}
_EVENT_READER = r"""
-- A stream has sent its status before it fails. These are the errors of OpenAI's and Anthropic's APIs. None matches
-- what a model writes, because JSON escapes its quotes and line breaks.
local ERRORS = {
  '\ndata: ?{ ?"error": ?{ ?"',
  '\ndata: ?{ ?"error": ?"[^"]',
  '\ndata: ?{ ?"type": ?"error"',
  '\nevent: ?error[\r\n]',
  '"type": ?"response%.failed"',
  '"finish_reason": ?"error"',
}
local LONGEST_ERROR = 32
local DATA = "\ndata:"

local function has_error(text)
  -- A plain search is much faster than a pattern.
  if text:find("error", 1, true) or text:find("failed", 1, true) then
    for _, pattern in ipairs(ERRORS) do
      if text:find(pattern) then
        return true
      end
    end
  end
  return false
end

-- It holds nothing back. An event may arrive in pieces, so it remembers the last bytes.
local function read_events(self, txn, message)
  local piece = message:input() > 0 and message:body()
  if not piece then
    return
  end
  local text = self.tail .. piece
  if has_error(text) then
    txn:set_var("txn.error_event", 1)
  end
  if self.tokens then
    local at = text:find(DATA, math.max(#self.tail - #DATA + 2, 1), true)
    while at do
      self.tokens = self.tokens + 1
      at = text:find(DATA, at + 1, true)
    end
    txn:set_var("txn.tokens", self.tokens)
  end
  self.tail = text:sub(-LONGEST_ERROR)
end
"""
_WHOLE_FILTER = r"""
-- HAProxy logs a program that sends data and breaks off at once as a caller who has left, unless a filter sees that
-- data. An answer that ends with its connection must stay unfiltered: HAProxy 3.0 may then drop its last bytes.
local Whole = {id = "whole", flags = filter.FLT_CFG_FL_HTX}
Whole.__index = Whole

function Whole:new()
  return setmetatable({}, Whole)
end

function Whole:http_headers(txn, message)
  if not message:is_resp() then
    return
  end
  local headers = message:get_headers()
  local kind = headers["content-type"]
  local has_events = kind and kind[0]:find("^text/event%-stream")
  if has_events then
    self.tail = "\n"
    self.tokens = txn:get_var("txn.tokens")
  end
  if headers["transfer-encoding"] or (has_events and headers["content-length"]) then
    filter.register_data_filter(self, message.channel)
  end
end

function Whole:http_payload(txn, message)
  if self.tail then
    read_events(self, txn, message)
  end
end

core.register_filter("whole", Whole, function(whole) return whole end)
"""
_SAMPLED = ("model", "engine")
"""The programs whose requests are replayed. A user's own server may have side effects."""
_SAMPLE_FILTER = f"""
-- It copies the bodies of answered requests while they pass, and keeps a bounded number until the helper fetches them.
local LARGEST_BODY, MOST_WAITING, MOST_WAITING_BYTES = {sample.LARGEST_BODY}, 100, {4 * sample.LARGEST_BODY}
local waiting, waiting_bytes = {{}}, 0
local Sample = {{id = "sample", flags = filter.FLT_CFG_FL_HTX}}
Sample.__index = Sample

local function has_room()
  return #waiting < MOST_WAITING and waiting_bytes < MOST_WAITING_BYTES
end

function Sample:new()
  return has_room() and setmetatable({{size = 0, pieces = {{}}}}, Sample) or nil
end

function Sample:http_headers(txn, message)
  if not message:is_resp() then
    self.path = txn.f:path()
    filter.register_data_filter(self, message.channel)
  elseif self.is_whole and txn.f:status() == 200 and has_room() then
    -- HAProxy's own count has one more byte for the end of a chunked body.
    local body = table.concat(self.pieces)
    table.insert(waiting, #body .. " " .. self.path .. "\\n" .. body)
    waiting_bytes = waiting_bytes + #body
  end
end

function Sample:http_payload(txn, message)
  self.size = self.size + message:input()
  if message:input() > 0 and self.size <= LARGEST_BODY then
    table.insert(self.pieces, message:body() or "")
  end
end

function Sample:http_end(txn, message)
  if not message:is_resp() then
    self.is_whole = self.path and self.size <= LARGEST_BODY
  end
end

core.register_filter("sample", Sample, function(sample) return sample end)
core.register_cli({{"{sample.COMMAND}"}}, "the requests since the last call", function(applet)
  local requests = table.concat(waiting)
  waiting, waiting_bytes = {{}}, 0
  applet:send(requests)
end)
"""


def files(gateway: Gateway, program: Program, bind: str = f":{GATEWAY_PORT}") -> dict[str, str]:
    """Returns the texts of HAProxy's files by their names."""
    sections = [_process(gateway, program), _frontend(gateway, program, bind), _backend("program", gateway, program)]
    if program != "grpc":
        sections.append(f"{_backend('chunked', gateway, program)}  filter lua.limit\n")
    if program in _SAMPLED:
        sections.append(f"{_backend('sampled', gateway, program)}  filter lua.limit\n  filter lua.sample\n")
    return {
        CONFIG_FILE: "\n".join(sections),
        LUA_FILE: _limit_filter(program) + _EVENT_READER + _WHOLE_FILTER + _SAMPLE_FILTER,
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
    if program != "model":
        # Otherwise the kernel holds each piece of a streamed answer back for 200 ms, to fill its packet.
        rules.append("option http-no-delay")
    if program in ("http", "engine"):
        rules.append("filter lua.whole")
    if gateway.keys or program in ("model", "engine"):
        rules += _preflight()
    if gateway.keys:
        rules += _key_check(f"{gateway.files}/{KEY_MAP}", program)
    if program == "engine":
        rules.append(f"acl is_public path {_PUBLIC_PATHS}")
        not_found = _error(f"The paths are {_PUBLIC_PATHS}.", program)
        rules.append(f"http-request return status 404 {not_found} if !is_public")
        # Only an engine's events are counted: those of another program may have any size.
        rules.append("http-request set-var(txn.tokens) int(0)")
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


def _preflight() -> list[str]:
    """Returns the rules that answer a browser's preflight. It has no key, so the program must not see it.

    They do not allow credentials: a page has to know the key, and cannot use the password that the browser keeps.
    """
    is_preflight = "METH_OPTIONS { req.hdr(origin) -m found } { req.hdr(access-control-request-method) -m found }"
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


def _limit_filter(program: Program) -> str:
    return f"""\
-- HAProxy has no setting that limits a body without a length while it streams.
local MOST_BYTES = {MOST_MEBIBYTES * 2**20}
local Limit = {{id = "limit", flags = filter.FLT_CFG_FL_HTX}}
Limit.__index = Limit

function Limit:new()
  return setmetatable({{size = 0}}, Limit)
end

function Limit:start_analyze(txn, channel)
  if not channel:is_resp() then
    filter.register_data_filter(self, channel)
  end
end

-- An answer in the middle of a body loses its text and closes the connection, and an ingress controller that is cut
-- off while it sends answers 502. So the rest of the body is dropped first, up to twice the limit.
function Limit:http_payload(txn, message)
  self.size = self.size + message:input()
  if self.size > 2 * MOST_BYTES then
    txn:done({{status = 413}})
  elseif self.size > MOST_BYTES then
    message:remove()
  end
end

function Limit:http_end(txn, message)
  if self.size > MOST_BYTES then
    local headers = {{["content-type"] = {{"application/json"}}, ["access-control-allow-origin"] = {{"*"}}}}
    txn:done({{status = 413, headers = headers, body = [[{_error_body(_TOO_LARGE, program)}]]}})
  end
end

core.register_filter("limit", Limit, function(limit) return limit end)
"""
