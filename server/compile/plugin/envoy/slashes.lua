-- Envoy's form of slashes.lua, which does what lua_slashes.go does in the gateway. A script sees one route in each run, so the filter
-- runs it up to five times: for the path, the merged path, two more readings, and the path that is served. STATE has the step and
-- its arguments. Only the last run removes it, and the filter refuses a request that still has it.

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

--- Describes the request's route in words without spaces, or returns nil if the route has no mark.
---@param request table
---@return {guards: string, root: string?, filters: string, identity: string}?
local function route_of(request)
  local mark = request:metadata()
  local guards, root = mark:get("guards"), mark:get("root")
  if not guards then return nil end
  local identity = string.format("%q%q%q", request:streamInfo():routeName(), guards, root or "")
  -- A guarded route without a digest of its filters was compiled by an earlier release.
  local filters = mark:get("filters") or (guards == "none" or guards == "404") and "none" or "unknown"
  return {guards = guards, root = root, filters = filters, identity = request:base64Escape(identity)}
end

---@param request table
---@return string path, string query
local function target_of(request) return request:headers():get(":path"):match("^([^?]*)(.*)$") end

--- Has the next run see the route of another path.
---@param request table
---@param path string
---@param state string[]
local function visit(request, path, state)
  local headers = request:headers()
  local _, query = target_of(request)
  headers:replace(STATE, table.concat(state, " "))
  headers:replace(":path", path .. query)
  headers:replace("x-muster-path", path)
  headers:replace("x-muster-route-key", (headers:get("x-muster-host") or "") .. path)
  request:clearRouteCache()
end

---@param request table
local function refuse(request) request:respond({[":status"] = "400"}, "") end

--- Begins to compare the readings of the path that is served. The merged path is known to have the route's guards.
---@param request table
---@param route table
---@param path string
local function compare_readings(request, route, path)
  local headers, readings = request:headers(), readings_of(path, route.root)
  if not readings then return refuse(request) end
  if #readings == 0 then return headers:remove(STATE) end
  if route.guards:find("^normalizes:") then return refuse(request) end
  local _, query = target_of(request)
  local state = {"compare", route.guards, path}
  for number, reading in ipairs(readings) do
    headers:replace("x-muster-reading-" .. number, reading .. query)
    if reading ~= merge(path) then state[#state + 1] = reading end
  end
  headers:replace("x-muster-normal-path", readings[#readings])
  visit(request, table.remove(state), state)
end

function envoy_on_request(request)
  local text = request:headers():get(STATE)
  if not text then return end
  local route, state = route_of(request), {}
  if not route then return refuse(request) end
  for word in text:gmatch("%S+") do state[#state + 1] = word end
  local path, query = target_of(request)
  if state[1] == "compare" then -- the guards, and the paths that remain
    if route.guards ~= state[2] then return refuse(request) end
    if #state == 2 then return request:headers():remove(STATE) end
    return visit(request, table.remove(state), state)
  end
  if state[1] == "merged" then
    local sent, identity, filters = state[2], state[3], state[4]
    if route.identity == identity and sent:gsub("^/+", "/") ~= path then return compare_readings(request, route, sent) end
    if route.filters ~= filters or filters == "unknown" then -- the first route has decided which filters run
      return request:respond({[":status"] = "308", location = path .. query}, "")
    end
  elseif merge(path) ~= path and not path:find(";", 1, true) then -- a redirect would avoid the refusal of parameters
    return visit(request, merge(path), {"merged", path, route.identity, route.filters})
  end
  compare_readings(request, route, path)
end
