-- muster/loggers/1
-- Notes what Envoy's access log service does not send by itself: all headers, the beginning of the
-- bodies, and the loggers that want them. Metadata hold UTF-8 only, hence base64.
local NOTES = "muster.logs"

local function note(handle, key, value)
  if value then handle:streamInfo():dynamicMetadata():set(NOTES, key, value) end
end

-- Returns the loggers of the global rules and the route, and the most that one wants of a body.
local function loggers(handle, body)
  local names, most = {}, 0
  for _, settings in ipairs({handle:filterContext(), handle:metadata()}) do
    for plugin, logger in pairs(settings) do
      if type(logger) == "table" then
        names[#names + 1] = plugin .. "/" .. logger.id
        most = math.max(most, logger[body] or 0)
      end
    end
  end
  return names, most
end

local function keep(handle, message, room)
  local lines = {}
  for name, value in pairs(handle:headers()) do
    lines[#lines + 1] = name
    lines[#lines + 1] = value
  end
  note(handle, message, handle:base64Escape(table.concat(lines, "\n")))
  if room == 0 or handle:headers():get("upgrade") then return end
  local parts = {}
  for chunk in handle:bodyChunks() do
    local length = math.min(chunk:length(), room)
    parts[#parts + 1] = chunk:getBytes(0, length)
    room = room - length
    if room == 0 then break end
  end
  note(handle, message .. "_body", handle:base64Escape(table.concat(parts)))
end

function envoy_on_request(handle)
  local names, room = loggers(handle, "request_body")
  note(handle, "loggers", table.concat(names, "\n"))
  note(handle, "route_id", handle:metadata():get("route_id"))
  note(handle, "service_id", handle:metadata():get("service_id"))
  keep(handle, "request", room)
end

function envoy_on_response(handle)
  local _, room = loggers(handle, "response_body")
  keep(handle, "response", room)
end
