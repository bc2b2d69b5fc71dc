"""The Lua filters of the gateway, for what HAProxy has no setting."""

from __future__ import annotations

from mlops_infra.pod.serving import record_buffer, sample
from mlops_infra.pod.serving.request_log import SILENCES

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

-- The time of the last event of each open stream, by its filter.
local last_events = setmetatable({}, {__mode = "k"})

local function note_event(self, txn)
  last_events[self] = os.time()
  txn:set_var("txn.last_event", last_events[self])
end

-- It holds nothing back. An event may arrive in pieces, so it remembers the last bytes.
local function read_events(self, txn, message)
  local piece = message:input() > 0 and message:body()
  if not piece then
    return
  end
  note_event(self, txn)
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
    if has_events then
      note_event(self, txn)
    end
  end
end

function Whole:end_analyze(txn, channel)
  if channel:is_resp() then
    last_events[self] = nil
  end
end

function Whole:http_payload(txn, message)
  if self.tail then
    read_events(self, txn, message)
  end
end

core.register_filter("whole", Whole, function(whole) return whole end)
"""
_SAMPLE_FILTER = f"""
-- It copies the bodies of answered requests while they pass, and keeps a bounded number until the helper fetches them.
local LARGEST_BODY, LARGEST_SMALL, MOST_WAITING = {sample.LARGEST_BODY}, {sample.LARGEST_SMALL_BODY}, 100
local HEADERS = {{"{'", "'.join(sample.HEADERS)}"}}
local small = {{room = 4 * LARGEST_SMALL, count = 0, bytes = 0}}
local large = {{room = {sample.BYTES_OF_LARGE_BODIES}, count = 0, bytes = 0}}
-- A body stays in its pieces, because no request is served while megabytes are joined.
local waiting = {{}}
-- The sizes of the large bodies that are being copied, by their filters.
local copying = setmetatable({{}}, {{__mode = "k"}})
local Sample = {{id = "sample", flags = filter.FLT_CFG_FL_HTX}}
Sample.__index = Sample

local function queue_for(size)
  return size > LARGEST_SMALL and large or small
end

function Sample:new()
  return setmetatable({{size = 0}}, Sample)
end

-- Returns whether a body of this size can be kept, and reserves the room for a large one.
function Sample:reserve(size)
  copying[self] = nil
  local queue = queue_for(size)
  local needed = queue.bytes + size
  if queue == large then
    for _, other in pairs(copying) do
      needed = needed + other
    end
  end
  local fits = size <= LARGEST_BODY and queue.count < MOST_WAITING and needed <= queue.room
  if fits and queue == large then
    copying[self] = size
  end
  return fits
end

function Sample:http_headers(txn, message)
  if not message:is_resp() then
    self.length = tonumber(txn.sf:req_fhdr("content-length")) or 0
    if self:reserve(self.length) then
      self.head = {{txn.f:path() or "*"}}
      for _, name in ipairs(HEADERS) do
        table.insert(self.head, txn.sf:req_fhdr(name))
      end
      self.pieces = {{}}
      filter.register_data_filter(self, message.channel)
    end
    return
  end
  if self.pieces and self.is_whole and txn.f:status() == 200 then
    -- HAProxy's own count has one more byte for the end of a chunked body.
    local size = 0
    for _, piece in ipairs(self.pieces) do
      size = size + #piece
    end
    if self:reserve(size) then
      local queue = queue_for(size)
      queue.count = queue.count + 1
      queue.bytes = queue.bytes + size
      table.insert(waiting, size .. " " .. table.concat(self.head, "\\n") .. "\\n")
      table.move(self.pieces, 1, #self.pieces, #waiting + 1, waiting)
    end
  end
  self:end_copy()
end

function Sample:end_copy()
  self.pieces = nil
  copying[self] = nil
end

function Sample:http_payload(txn, message)
  if not self.pieces or message:input() == 0 then
    return
  end
  self.size = self.size + message:input()
  -- A chunked body has no length, so its room is reserved while it grows.
  if self.length > 0 or self.size <= LARGEST_SMALL or self:reserve(self.size) then
    table.insert(self.pieces, message:body() or "")
  else
    self:end_copy()
  end
end

function Sample:http_end(txn, message)
  if not message:is_resp() then
    self.is_whole = true
  end
end

function Sample:end_analyze(txn, channel)
  if channel:is_resp() then
    self:end_copy()
  end
end

core.register_filter("sample", Sample, function(sample) return sample end)
core.register_cli({{"{sample.COMMAND}"}}, "the requests since the last call", function(applet)
  local pieces, had_large = waiting, large.count > 0
  waiting = {{}}
  small.count, small.bytes, large.count, large.bytes = 0, 0, 0, 0
  for number, piece in ipairs(pieces) do
    applet:send(piece)
    pieces[number] = false
  end
  if had_large then
    collectgarbage()
  end
end)
"""
_SILENCE_REPORT = f"""
core.register_cli({{"{SILENCES}"}}, "the seconds since the last event of each open stream", function(applet)
  local now, seconds = os.time(), {{}}
  for _, time in pairs(last_events) do
    table.insert(seconds, now - time)
  end
  applet:send(table.concat(seconds, " "))
end)
"""
_RECORD_FILTER = f"""
-- It copies requests and answers while they pass. Without room it drops a record, so that no caller waits for it.
local LARGEST_RECORDED, MOST_RECORD_BYTES, MOST_AT_ONCE = {record_buffer.LARGEST_BODY}, 8 * 2^20, 256
local records, record_bytes, dropped = {{}}, 0, 0
local Record = {{id = "record", flags = filter.FLT_CFG_FL_HTX}}
Record.__index = Record

function Record:new()
  if math.random(100) <= RECORD_SHARE then
    return setmetatable({{request = {{size = 0}}, answer = {{size = 0}}, open_channels = 0}}, Record)
  end
end

function Record:http_headers(txn, message)
  if message:is_resp() then
    local headers = message:get_headers()
    self.has_answer = headers["transfer-encoding"] or headers["content-length"]
    if self.asked and self.has_answer then
      filter.register_data_filter(self, message.channel)
    end
  elseif record_bytes > MOST_RECORD_BYTES or txn.f:be_conn() > MOST_AT_ONCE then
    dropped = dropped + 1
  else
    self.began = txn.f:date(0, "ms")
    self.asked = txn.f:method() .. " " .. (txn.f:pathq() or "*")
    filter.register_data_filter(self, message.channel)
  end
end

function Record:http_payload(txn, message)
  local body = message:is_resp() and self.answer or self.request
  local room = LARGEST_RECORDED - body.size
  if message:input() > 0 and room > 0 then
    table.insert(body, (message:body() or ""):sub(1, room))
  end
  body.size = body.size + message:input()
end

function Record:http_end(txn, message)
  self.is_answered = message:is_resp() or self.is_answered
end

function Record:start_analyze(txn, channel)
  self.open_channels = self.open_channels + 1
end

-- The request's channel may end before the answer's last bytes have passed.
function Record:end_analyze(txn, channel)
  self.open_channels = self.open_channels - 1
  if not self.asked or self.open_channels > 0 then
    return
  end
  local request, answer = table.concat(self.request), table.concat(self.answer)
  local is_whole = self.has_answer and self.is_answered
  local is_cut = not is_whole or math.max(self.request.size, self.answer.size) > LARGEST_RECORDED
  local fields = {{
    #request, #answer, self.began, txn.f:date(0, "ms") - self.began, txn.f:txn_status() or 0, is_cut and 1 or 0,
    txn.f:unique_id(), txn:get_var("txn.key") or "-", self.asked,
  }}
  local record = table.concat(fields, " ") .. "\\n" .. request .. answer
  table.insert(records, record)
  record_bytes = record_bytes + #record
end

core.register_filter("record", Record, function(record) return record end)
core.register_cli({{"{record_buffer.COMMAND}"}}, "the records since the last call", function(applet)
  local text = dropped .. "\\n" .. table.concat(records)
  records, record_bytes, dropped = {{}}, 0, 0
  applet:send(text)
end)
"""


def lua_source(most_bytes: int, too_large: str, record_share: int) -> str:
    """`too_large` is the body of the answer to a request with more than `most_bytes`."""
    parts = [_limit_filter(most_bytes, too_large), _EVENT_READER, _WHOLE_FILTER, _SILENCE_REPORT, _SAMPLE_FILTER]
    if record_share:
        parts += (f"\nlocal RECORD_SHARE = {record_share}", _RECORD_FILTER)
    return "".join(parts)


def _limit_filter(most_bytes: int, error_body: str) -> str:
    return f"""\
-- HAProxy has no setting that limits a body without a length while it streams.
local MOST_BYTES = {most_bytes}
local Limit = {{id = "limit", flags = filter.FLT_CFG_FL_HTX}}
Limit.__index = Limit

function Limit:new()
  return setmetatable({{size = 0}}, Limit)
end

function Limit:start_analyze(txn, channel)
  if not channel:is_resp() and txn.sf:req_fhdr("content-length") == "" then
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
    txn:done({{status = 413, headers = headers, body = [[{error_body}]]}})
  end
end

core.register_filter("limit", Limit, function(limit) return limit end)
"""
