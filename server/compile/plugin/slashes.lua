-- muster/slashes/1
-- Admits a path with escaped or repeated slashes only if each of its readings leads to the same guards. A script sees
-- one route in each run, so the filter runs it several times: for the path, for each reading, and for the path again.
-- Only the last run removes STATE, and the filter refuses a request that still has it.

local STATE = "x-muster-slashes"

---@param path string
---@return string
local function decode(path) return (path:gsub("%%2[Ff]", "/"):gsub("%%5[Cc]", "/")) end

---@param path string
---@return string
local function merge(path) return (path:gsub("//+", "/")) end

--- Lists what upstreams may make of a path, the normalized path last. It returns nil if the list would not be complete,
--- or if an upstream may find a dot segment or a host.
---@param path string
---@param root string? the prefix that the route replaces by a slash
---@return string[]?
local function readings_of(path, root)
  local decoded, merged = decode(path), merge(path)
  local normal = merge(decoded)
  local segments = decoded:gsub("%%3[Bb]", ";") .. "/"
  if path:find(";", 1, true) or segments:find("/%.%.?[/;]") then return nil end
  if decoded:sub(1, 2) == "//" or root and decoded:sub(1, #root + 1) == root .. "/" then return nil end
  if path:find("%%5[Cc]") and (path:find("%%2[Ff]") or merged ~= path) then return nil end
  if decode(merged) ~= decoded and decode(merged) ~= normal then return nil end
  local readings, seen = {}, {[path] = true}
  for _, reading in ipairs({decoded, merged, normal}) do
    if not seen[reading] then readings[#readings + 1], seen[reading] = reading, true end
  end
  return readings
end

function envoy_on_request(request)
  local headers = request:headers()
  local state = headers:get(STATE)
  if not state then return end
  local route = request:metadata()
  local run, guards, target = state:match("^(%d) (%S+) (.*)$")
  local first = not run
  if first then run, guards, target = 1, route:get("guards"), headers:get(":path") end
  run = tonumber(run)
  local path, query = target:match("^([^?]*)(.*)$")
  local readings = readings_of(path, first and route:get("root") or nil)
  if not readings or not guards or route:get("guards") ~= guards then
    return request:respond({[":status"] = "400"}, "")
  end
  if run > #readings and guards:find("^normalizes:") then -- the request has its last reading, and keeps it
    if readings[#readings]:find("%.[./]") then return request:respond({[":status"] = "400"}, "") end
    for number = 1, #readings do headers:remove("x-muster-reading-" .. number) end
    headers:remove(STATE)
    return
  end
  if run > #readings + 1 then
    headers:replace("x-muster-normal-path", readings[#readings])
    headers:remove(STATE)
    return
  end
  if readings[run] then
    path = readings[run]
    headers:replace("x-muster-reading-" .. run, path .. query)
  end
  headers:replace(STATE, (run + 1) .. " " .. guards .. " " .. target)
  headers:replace(":path", path .. query)
  headers:replace("x-muster-path", path)
  headers:replace("x-muster-route-key", (headers:get("x-muster-host") or "") .. path)
  request:clearRouteCache()
end
