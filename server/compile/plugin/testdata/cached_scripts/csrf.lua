-- muster/csrf/1
-- Demands the token of a cookie in a header, too, as the route's metadata says, and gives each response another
-- token: the time when it ends, a random number and their signature. Whatever goes wrong here, the request does not
-- pass.
local safe = {GET = true, HEAD = true, OPTIONS = true}

local function hex(text) return (text:gsub(".", function(c) return ("%02x"):format(c:byte()) end)) end

local function cookie(cookies, name)
  for key, value in (cookies or ""):gmatch("%s*([^;=]+)=([^;]*)") do
    if key == name then return value end
  end
end

local function fault(headers, name, key)
  local token, kept = headers:get(name:lower()), cookie(headers:get("cookie"), name)
  if not token or token == "" then return "no csrf token in headers" end
  if not kept then return "no csrf cookie" end
  if token ~= kept then return "csrf token mismatch" end
  local signed, ends, signature = token:match("^((%d+)%.%x+)%.(%x+)$")
  if not signed or not equal(hex(hmac(key, signed)), signature) or ends ~= "0" and os.time() >= tonumber(ends) then
    return "Failed to verify the csrf token signature"
  end
end

function envoy_on_request(request)
  local name = request:metadata():get("name")
  if not name then return end
  local headers, seconds = request:headers(), request:metadata():get("expires")
  local key = headers:get("x-muster-csrf")
  headers:remove("x-muster-csrf")
  local fine, message = pcall(fault, headers, name, key)
  local ends = seconds > 0 and os.time() + seconds or 0
  local token = ("%d.%08x%08x"):format(ends, math.random(0, 2 ^ 31 - 1), math.random(0, 2 ^ 31 - 1))
  token = name .. "=" .. token .. "." .. hex(hmac(key, token)) .. ";path=/;SameSite=Lax" .. (seconds > 0 and (";Max-Age=%d"):format(seconds) or "")
  request:streamInfo():dynamicMetadata():set("csrf", "cookie", token)
  if not safe[headers:get(":method")] and (not fine or message) then
    request:respond({[":status"] = "401", ["content-type"] = "application/json"}, '{"error_msg":"' .. (fine and message or "no csrf token") .. '"}')
  end
end

function envoy_on_response(response)
  local noted = response:streamInfo():dynamicMetadata():get("csrf")
  if noted then response:headers():add("set-cookie", noted.cookie) end
end
