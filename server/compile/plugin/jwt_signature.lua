-- muster/jwt-signature/1
-- Verifies the token that jwt-token has found. key-auth has written what the consumer's tokens are
-- verified by into X-Consumer-Username, as NAME ALGORITHM GRACE SECRET. Whatever goes wrong here,
-- the request does not pass.
---@type fun(tag: integer, content: string): string
local function der(tag, content) return string.char(tag) .. (#content > 127 and "\129" or "") .. string.char(#content) .. content end

---@type fun(bytes: string): string
local function integer(bytes)
  bytes = bytes:gsub("^%z+", "")
  return der(2, (bytes:byte(1) or 128) > 127 and "\0" .. bytes or bytes)
end

-- A token has the two numbers of an ECDSA signature side by side, in so many bytes each. Envoy wants DER.
local halves = {ES256 = 32, ES384 = 48, ES512 = 66}

-- Asks the agent by gRPC. The request is an empty message, and the response a BoolValue. Returns nil without one.
---@type fun(request: table, token: string, algorithm: string, secret: string): boolean?
local function ask(request, token, algorithm, secret)
  local fine, _, body = pcall(request.httpCall, request, "muster_agent", {
    [":method"] = "POST", [":path"] = "/muster.agent.Tokens/Verify", [":authority"] = "agent",
    ["content-type"] = "application/grpc", te = "trailers", token = token, algorithm = algorithm, key = secret,
  }, "\0\0\0\0\0", 2000)
  if fine and body == "\0\0\0\0\2\8\1" then return true end
  if fine and body == "\0\0\0\0\0" then return false end
end

---@type fun(claims: table, grace: number): boolean
local function timely(claims, grace)
  local now, ends, begins = os.time(), claims.exp, claims.nbf
  return (ends == nil or type(ends) == "number" and now < ends + grace) and (begins == nil or type(begins) == "number" and now >= begins - grace)
end

-- Returns nil if only the agent can tell, and does not.
---@type fun(request: table, token: string, algorithm: string, grace: number, secret: string): boolean?
local function valid(request, token, algorithm, grace, secret)
  local signed, header, payload, signature = token:match("^(([%w_%-]+)%.([%w_%-]+))%.([%w_%-]+)$")
  header, signature = json(decoded(header)), decoded(signature)
  if header.alg ~= algorithm or header.crit ~= nil or not timely(json(decoded(payload)), grace) then
    return false
  end
  local key, half = decoded(secret), halves[algorithm]
  if algorithm == "HS256" then return equal(hmac(key, signed), signature) end
  if half then
    if #signature ~= 2 * half then return false end
    signature = der(0x30, integer(signature:sub(1, half)) .. integer(signature:sub(half + 1)))
  elseif algorithm:sub(1, 2) ~= "RS" then
    return ask(request, token, algorithm, secret)
  end
  return request:verifySignature("sha" .. algorithm:sub(3), request:importPublicKey(key, #key):get(), signature, #signature, signed, #signed) == true
end

function envoy_on_request(request)
  local headers = request:headers()
  local name, algorithm, grace, secret = (headers:get("x-consumer-username") or ""):match("^(%S+) (%S+) (%d+) (%S+)$")
  if not name then return end
  headers:remove("x-consumer-username")
  local token = headers:get("x-muster-token")
  headers:remove("x-muster-token")
  local fine, is = pcall(valid, request, token, algorithm, tonumber(grace), secret)
  if fine and is then
    request:headers():add("x-consumer-username", name) -- a call has invalidated the earlier handle
  elseif fine and is == nil then
    request:respond({[":status"] = "503"}, "")
  else
    request:respond({[":status"] = "401"}, "Client authentication failed.")
  end
end
