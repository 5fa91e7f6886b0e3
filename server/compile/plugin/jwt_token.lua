-- muster/jwt-token/1
-- Finds a token where the route's metadata says, and has key-auth look for the consumer that it
-- names. An error here leaves the request without a key, and key-auth refuses it.
---@type fun(s: string): string
local function unescaped(s)
  return (s:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

-- Joins the values of a repeated parameter: a second token must not go upstream unverified.
---@type fun(path: string, name: string): string?
local function parameter(path, name)
  local values = {}
  for part in (path:match("%?(.*)") or ""):gmatch("[^&]+") do
    local key, value = part:match("^([^=]*)=?(.*)")
    if unescaped(key) == name then values[#values + 1] = unescaped(value) end
  end
  return values[1] and table.concat(values, ",")
end

---@type fun(headers: table, name: string)
local function hide(headers, name)
  local kept = {}
  for _, one in ipairs(cookies(headers)) do
    if one.name ~= name then kept[#kept + 1] = one.name .. "=" .. one.value end
  end
  headers:remove("cookie")
  if #kept > 0 then headers:add("cookie", table.concat(kept, "; ")) end
end

-- Returns the key that a token names, nil if a header cannot hold it or a required claim is missing.
---@type fun(token: string, claim: string, required: string[]?): string?
local function key_of(token, claim, required)
  local claims = json(decoded(token:match("^[%w_%-]+%.([%w_%-]+)%.[%w_%-]+$")))
  for _, name in ipairs(required or {}) do
    if claims[name] == nil then return nil end
  end
  local key = claims[claim]
  return type(key) == "string" and not key:find("%c") and key or nil
end

function envoy_on_request(request)
  local place = request:metadata():get("place")
  if not place then return end
  local headers = request:headers()
  local other = headers:get("x-muster-key") -- the credentials that another plugin has found
  if other and not place[other:sub(1, 14) == "Bearer  basic/" and "before basic-auth" or "before key-auth"] then return end
  local token = headers:get(place.header) or parameter(headers:get(":path"), place.query)
  if not token then
    token = cookie(headers, place.cookie)
    if token and place.hide then hide(headers, place.cookie) end
  end
  if not token then
    if place.anonymous and not other then headers:replace("x-muster-key", "Bearer  anonymous/" .. place.anonymous) end
    return
  end
  if token:sub(1, 7):lower() == "bearer " then token = token:sub(8) end
  local fine, key = pcall(key_of, token, place.claim, place.required)
  if fine and key then
    headers:replace("x-muster-token", token)
    headers:replace("x-muster-key", "Bearer  jwt/" .. key)
  end
end
