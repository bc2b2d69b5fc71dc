"""The configuration of HAProxy in a namespace's router. docs/reference/endpoints.md says what callers get.

It takes the requests of the one URL for language models, and those of each endpoint that may sleep while that has no
ready replica. `pod.router` gives it the routes.
"""

from __future__ import annotations

from mlops_infra.client.serving.gateway import CONFIG_FILE, preflight_rules
from mlops_infra.pod.contract.names import ADMIN_SOCKET, ENGINE_PATHS, GATEWAY_PORT
from mlops_infra.pod.contract.sleep import LONGEST_HOLD
from mlops_infra.pod.routing.routes import LOAD, OPEN_TABLE, ROUTES_FILE, WANTED

LUA_FILE = "router.lua"
SEARCHED_MEBIBYTES = 16
"""So much of a body is kept in memory while `model` is looked for. A buffer takes only the memory that it uses."""
_MOST_HELD = 256
_MOST_LARGE_OF_STRANGERS = 16

_LUA = r"""
local routes = nil
-- By endpoint, the time at which each request that is held was last seen. One whose caller has left just ends.
local held = {}
-- The search for `model` ends after so many quotes and brackets, because it takes time from other requests.
local MOST_JSON_MARKS = 200000

local function quoted(text)
  return '"' .. text:gsub('[%c"\\]', function(c) return string.format("\\u%04x", c:byte()) end) .. '"'
end

local function reply(txn, status, body, more)
  local headers = {["content-type"] = {"application/json"}, ["access-control-allow-origin"] = {"*"}}
  for name, value in pairs(more or {}) do
    headers[name] = {value}
  end
  txn:done({status = status, headers = headers, body = body})
end

-- OpenAI's clients look for the text in `message`.
local function refuse(txn, route, status, text, more)
  local is_openai = not route or route.is_engine
  reply(txn, status, '{"error": ' .. (is_openai and '{"message": ' .. quoted(text) .. "}" or quoted(text)) .. "}", more)
end

local function refuse_key(txn, route)
  local challenge = route and {["www-authenticate"] = 'Basic realm="Enter the key as the password"'}
  refuse(txn, route, 401, "This endpoint needs `Authorization: Bearer KEY`, with a key that is valid.", challenge)
end

local function refuse_for_now(txn, route, text)
  refuse(txn, route, 503, text, {["retry-after"] = "30"})
end

local function has_one_of(txn, keys, ...)
  for _, variable in ipairs({...}) do
    if keys[txn:get_var(variable) or ""] then
      return true
    end
  end
  return false
end

local function has_team_key(txn)
  return has_one_of(txn, routes.team_keys, "txn.bearer", "txn.api_key")
end

local function subdomain(txn)
  return (txn.sf:req_fhdr("host") or ""):lower():match("^[^.:]*")
end

-- Not from the variable of that name: HAProxy returns false as 0, which is true in Lua.
local function is_shared(txn)
  return subdomain(txn) == routes.shared
end

-- The one URL takes no password, which a browser would also add to the forms of other sites.
local function may_use(txn, route)
  if route.is_public or has_one_of(txn, route.keys, "txn.bearer") then
    return true
  elseif route.is_engine and has_one_of(txn, route.keys, "txn.api_key") then
    return true
  elseif is_shared(txn) then
    return has_team_key(txn)
  end
  return has_one_of(txn, route.keys, "txn.password")
end

local function usable_models(txn)
  local names = {}
  for name, route in pairs(routes.endpoints) do
    if route.is_engine and may_use(txn, route) then
      table.insert(names, name)
    end
  end
  table.sort(names)
  return names
end

local function list_models(txn, names)
  local entries = {}
  for _, name in ipairs(names) do
    table.insert(entries, '{"id": ' .. quoted(name) .. ', "object": "model", "created": 0, "owned_by": "mlops"}')
  end
  reply(txn, 200, '{"object": "list", "data": [' .. table.concat(entries, ", ") .. "]}")
end

local function refuse_path(txn, route)
  refuse(txn, route, 404, "The paths are " .. table.concat(ENGINE_PATHS, " ") .. ".")
end

local function is_engine_path(path)
  for _, known in ipairs(ENGINE_PATHS) do
    if path == known then
      return true
    end
  end
  return false
end

local function count_held(name, now)
  local count = 0
  for request, seen in pairs(held[name] or {}) do
    if now - seen > 1 then
      held[name][request] = nil
    else
      count = count + 1
    end
  end
  return count
end

local function pass_on(txn, route)
  local addresses = route.replicas
  -- On an endpoint's own URL the ingress controller has chosen between canary and replicas.
  if is_shared(txn) then
    if #route.canaries > 0 and math.random(100) <= route.share then
      addresses = route.canaries
    end
    if route.is_public or not has_one_of(txn, route.keys, "txn.bearer", "txn.api_key") then
      txn.http:req_del_header("x-api-key")
      txn.http:req_del_header("authorization")
      if not route.is_public then
        txn.http:req_set_header("authorization", "Bearer " .. route.default_key)
      end
    end
  end
  txn:set_var("txn.address", addresses[math.random(#addresses)])
  txn:set_var("txn.is_grpc", route.is_grpc)
end

local function hold(txn, name)
  local request, began = {}, os.time()
  while true do
    local route, now = routes.endpoints[name], os.time()
    if not route then
      return refuse(txn, nil, 404, name .. " was stopped.")
    elseif not may_use(txn, route) then
      return refuse_key(txn, route)
    elseif #route.replicas > 0 then
      return pass_on(txn, route)
    elseif not route.may_sleep then
      return refuse_for_now(txn, route, name .. " has no ready replica.")
    elseif now - began > LONGEST_HOLD then
      return refuse_for_now(txn, route, name .. " is not awake after " .. LONGEST_HOLD .. " s: " .. route.reason .. ".")
    end
    held[name] = held[name] or {}
    if not held[name][request] and count_held(name, now) >= MOST_HELD then
      return refuse_for_now(txn, route, MOST_HELD .. " requests are waiting for " .. name .. " to wake.")
    end
    held[name][request] = now
    core.msleep(50)
  end
end

core.register_action("identify", {"http-req"}, function(txn)
  if not routes then
    return refuse_for_now(txn, nil, "The router is starting.")
  end
  local route = routes.endpoints[routes.by_subdomain[subdomain(txn)] or ""]
  txn:set_var("txn.is_shared", is_shared(txn))
  txn:set_var("txn.answers_preflight", is_shared(txn) or (route ~= nil and route.answers_preflight))
end)

core.register_action("route_own", {"http-req"}, function(txn)
  local name, path = routes.by_subdomain[subdomain(txn)], txn.sf:path()
  local route = routes.endpoints[name or ""]
  local only_reads = txn.sf:method() == "GET" or txn.sf:method() == "HEAD"
  if not route then
    return refuse(txn, nil, 404, "There is no such endpoint.")
  elseif #route.replicas > 0 then
    return pass_on(txn, route)
  elseif not may_use(txn, route) then
    return refuse_key(txn, route)
  elseif route.is_engine and not is_engine_path(path) then
    return refuse_path(txn, route)
  elseif route.is_engine and path == "/v1/models" then
    return list_models(txn, {route.model})
  elseif route.probes[path] and only_reads and route.is_sleeping and not route.is_grpc then
    return reply(txn, 200, '{"state": ' .. quoted(route.state) .. "}")
  elseif route.probes[path] and (only_reads or route.is_grpc) then
    return refuse_for_now(txn, route, name .. " has no ready replica.")
  end
  hold(txn, name)
end)

-- This comes before the body is read, so that a stranger cannot fill the memory.
core.register_action("admit_shared", {"http-req"}, function(txn)
  local names, path = usable_models(txn), txn.sf:path()
  if #names == 0 and not has_team_key(txn) then
    refuse_key(txn, nil)
  elseif path == "/v1/models" then
    list_models(txn, names)
  elseif path == "/health" then
    reply(txn, 200, '{"state": "awake"}')
  elseif not is_engine_path(path) then
    refuse_path(txn, nil)
  end
  local is_known = has_team_key(txn)
  for _, name in ipairs(names) do
    is_known = is_known or has_one_of(txn, routes.endpoints[name].keys, "txn.bearer", "txn.api_key")
  end
  txn:set_var("txn.is_stranger", not is_known)
end)

local function model_in_form(body)
  for _, spelling in ipairs({'; name="model"', "; name=model\r", "; name=model;"}) do
    local field = body:find(spelling, 1, true)
    if field then
      return body:sub(field, field + 1000):match("\r\n\r\n(.-)\r\n")
    end
  end
end

local function is_escaped(body, position)
  local before = position - 1
  while body:sub(before, before) == "\\" do
    before = before - 1
  end
  return (position - before) % 2 == 0
end

local function unescaped(text)
  return (text:gsub("\\u(%x%x%x%x)", function(code) return utf8.char(tonumber(code, 16)) end):gsub("\\/", "/"))
end

-- HAProxy's `json_query` gives up at 20 levels, and at a name with `\/` or `\u`. This follows only quotes and brackets.
local function model_in_json(body)
  local depth, position, opening = 0, 0, nil
  for _ = 1, MOST_JSON_MARKS do
    if opening then
      position = body:find('"', position + 1, true)
    else
      position = body:find('[]["{}]', position + 1)
    end
    if not position then
      return nil
    end
    local mark = body:sub(position, position)
    if mark ~= '"' then
      depth = depth + ((mark == "{" or mark == "[") and 1 or -1)
    elseif not opening then
      opening = position
    elseif not is_escaped(body, position) then
      local is_model = depth == 1 and position == opening + 6 and body:sub(opening, position) == '"model"'
      local name = is_model and body:sub(position + 1, position + 1000):match('^%s*:%s*"([^"]*)"')
      if name then
        return unescaped(name)
      end
      opening = nil
    end
  end
end

local function asked_model(txn)
  if (txn.sf:req_fhdr("content-type") or ""):lower():find("^multipart/form%-data") then
    return model_in_form(txn.sf:req_body())
  end
  return txn:get_var("txn.model") or model_in_json(txn.sf:req_body())
end

core.register_action("route_shared", {"http-req"}, function(txn)
  local model, names = asked_model(txn), usable_models(txn)
  if type(model) ~= "string" then
    local within = "The body has to be JSON or a form with `model`, within its first " .. SEARCHED_MEBIBYTES .. " MiB."
    return refuse(txn, nil, 400, within .. " An endpoint's own URL has no such limit.")
  end
  local namesakes = {}
  for _, name in ipairs(names) do
    if name == model then
      return hold(txn, name)
    elseif routes.endpoints[name].model == model then
      table.insert(namesakes, name)
    end
  end
  if #namesakes == 1 then
    return hold(txn, namesakes[1])
  end
  refuse(txn, nil, 404, "`model` has to be one of those that this key may use: " .. table.concat(names, ", ") .. ".")
end)

core.register_cli({LOAD}, "reads the routes", function(applet)
  routes = assert(loadfile(ROUTES_FILE, "t", {}))()
  applet:send(routes.revision)
end)

core.register_cli({WANTED}, "the revision of the routes, and the endpoints for which requests wait", function(applet)
  local words = {routes and routes.revision or "-"}
  for name in pairs(held) do
    if count_held(name, os.time()) > 0 then
      table.insert(words, name)
    end
  end
  applet:send(table.concat(words, " "))
end)
"""


def files(
    folder: str, sockets: str, bind: str = f":{GATEWAY_PORT}", port: int = GATEWAY_PORT, hold: int = LONGEST_HOLD
) -> dict[str, str]:
    """Returns the texts of HAProxy's files by their names. `port` is that of the replicas' gateways."""
    paths = ", ".join(f'"{path}"' for path in ENGINE_PATHS.split())
    constants = f"""\
local ENGINE_PATHS = {{{paths}}}
local LONGEST_HOLD, MOST_HELD, SEARCHED_MEBIBYTES = {hold}, {_MOST_HELD}, {SEARCHED_MEBIBYTES}
local LOAD, WANTED, ROUTES_FILE = "{LOAD}", "{WANTED}", "{sockets}/{ROUTES_FILE}"
"""
    preflight = "\n  ".join(preflight_rules(" { var(txn.answers_preflight) -m bool }"))
    refusal = '{"error": {"message": "Too many large requests have no key. Send one, or use the URL of the model."}}'
    too_many = f"hdr retry-after 30 content-type application/json string '{refusal}'"
    config = f"""\
global
  nbthread 1
  maxconn 4000
  tune.bufsize {SEARCHED_MEBIBYTES * 2**20 + 2**16}
  hard-stop-after 30s
  stats socket {sockets}/{ADMIN_SOCKET} mode 600 level admin
  lua-load {folder}/{LUA_FILE}

defaults
  mode http
  option abortonclose
  # Otherwise the kernel holds each piece of a streamed answer back for 200 ms, to fill its packet.
  option http-no-delay
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  timeout tunnel 4h
  timeout http-request 1m
  timeout http-keep-alive 10m

backend {OPEN_TABLE}
  stick-table type integer size 1 expire 10s store conn_cur

backend large_of_strangers
  stick-table type integer size 1 expire 10s store conn_cur

frontend callers
  bind {bind}
  http-request track-sc0 int(0) table {OPEN_TABLE}
  http-request lua.identify
  acl is_shared var(txn.is_shared) -m bool
  {preflight}
  acl is_password req.fhdr(authorization) -i -m beg basic
  http-request set-var(txn.bearer) http_auth_bearer,sha2(256),hex if !is_password
  http-request set-var(txn.password) http_auth_pass,sha2(256),hex if is_password
  http-request set-var(txn.api_key) req.fhdr(x-api-key),sha2(256),hex
  http-request lua.route_own if !is_shared
  http-request lua.admit_shared if is_shared
  # A public model admits everybody.
  acl is_small req.hdr_val(content-length) lt 65536
  acl is_stranger var(txn.is_stranger) -m bool
  http-request track-sc1 int(0) table large_of_strangers if is_stranger !is_small
  http-request return status 429 {too_many} if {{ sc1_conn_cur gt {_MOST_LARGE_OF_STRANGERS} }}
  http-request wait-for-body time 5m if is_shared
  http-request set-var(txn.model) req.body,json_query('$.model') if is_shared
  http-request lua.route_shared if is_shared
  # An error in Lua must not send a request anywhere.
  http-request return status 500 if !{{ var(txn.address) -m found }}
  http-request set-dst var(txn.address)
  use_backend grpc if {{ var(txn.is_grpc) -m bool }}
  default_backend replicas

backend replicas
  http-reuse always
  server gateway 0.0.0.0:{port}

backend grpc
  server gateway 0.0.0.0:{port} proto h2
"""
    return {CONFIG_FILE: config, LUA_FILE: constants + _LUA}
