-- Makes ASCII of the strings in an OTLP request that are not UTF-8. Their lengths stay, so the messages around them do too.

-- A message is a table of the fields that can hold a client's bytes, by number.
local text = {}
local attribute = {[2] = {[1] = text}}
local span = {[3] = text, [5] = text, [9] = attribute, [15] = {[2] = text}}
local record = {[6] = attribute}
local item = {} -- a span or a record
local export = {[1] = {[2] = {[2] = item}}}

local high = "[\128-\255]"
local sequences = { -- RFC 3629, section 4
  "[\194-\223][\128-\191]",
  "\224[\160-\191][\128-\191]", "[\225-\236\238\239][\128-\191][\128-\191]", "\237[\128-\159][\128-\191]",
  "\240[\144-\191][\128-\191][\128-\191]", "[\241-\243][\128-\191][\128-\191][\128-\191]", "\244[\128-\143][\128-\191][\128-\191]",
}

local function valid(value)
  for _, sequence in ipairs(sequences) do
    value = value:gsub(sequence, ".")
  end
  return not value:find(high)
end

-- Returns the number at a position, and the position behind it.
local function varint(body, at)
  local value, scale = 0, 1
  while body:byte(at) >= 128 do
    value, scale, at = value + (body:byte(at) - 128) * scale, scale * 128, at + 1
  end
  return value + body:byte(at) * scale, at + 1
end

-- Returns the repaired body, or nil if it needs no repair.
local function repair(body)
  local parts, copied = {}, 0
  local next_high = 0 -- most fields have no such byte, and are skipped

  local function visit(message, at, stop)
    if next_high < at then
      next_high = body:find(high, at) or math.huge
    end
    if next_high >= stop then
      return
    end
    if message == text then
      local value = body:sub(at, stop - 1)
      if not valid(value) then
        parts[#parts + 1] = body:sub(copied + 1, at - 1) .. value:gsub(high, "?")
        copied = stop - 1
      end
      return
    end
    if message == item then -- a span begins with its trace's id, a record with its time
      message = body:byte(at) == 10 and span or record
    end
    while at < stop do
      local tag, length
      tag, at = varint(body, at)
      local kind = tag % 8
      if kind == 1 or kind == 5 then -- fixed64, fixed32
        at = at + (kind == 1 and 8 or 4)
      else
        length, at = varint(body, at)
        if kind == 2 then
          local field = message[(tag - kind) / 8]
          if field then
            visit(field, at, at + length)
          end
          at = at + length
        end
      end
    end
  end

  visit(export, 1, #body + 1)
  return copied > 0 and table.concat(parts) .. body:sub(copied + 1) or nil
end

function envoy_on_request(request)
  local body = request:body()
  local repaired = body and repair(body:getBytes(0, body:length()))
  if repaired then
    body:setBytes(repaired)
  end
end
