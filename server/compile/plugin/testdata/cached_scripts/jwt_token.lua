-- muster/jwt-token/1
-- Finds a token where the route's metadata says, and has key-auth look for the consumer that it
-- names. An error here leaves the request without a key, and key-auth refuses it.
local function parameter(path, name)
  for key, value in (path:match("%?(.*)") or ""):gmatch("([^&=]+)=([^&]*)") do
    if key == name then return value end
  end
end

local function cookie(cookies, name)
  for key, value in (cookies or ""):gmatch("%s*([^;=]+)=([^;]*)") do
    if key == name then return value end
  end
end

function envoy_on_request(request)
  local place = request:metadata():get("place")
  if not place then return end
  local headers = request:headers()
  if headers:get("x-muster-key") then return end -- another plugin has found credentials
  local token = headers:get(place.header) or parameter(headers:get(":path"), place.query) or cookie(headers:get("cookie"), place.cookie)
  if not token then
    if place.anonymous then headers:replace("x-muster-key", "Bearer  anonymous/" .. place.anonymous) end
    return
  end
  token = token:gsub("^[Bb]earer ", "")
  local payload = decoded(token:match("^[%w_-]+%.([%w_-]+)%.[%w_-]+$"))
  local claim = place.claim:gsub("%p", "%%%0")
  local key = payload:match('"' .. claim .. '"%s*:%s*"([^"\\%c]+)"')
  headers:replace("x-muster-token", token)
  headers:replace("x-muster-key", "Bearer  jwt/" .. key)
end
