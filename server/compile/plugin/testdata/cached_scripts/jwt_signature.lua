-- muster/jwt-signature/1
-- Verifies the token that jwt-token has found. key-auth has written what the consumer's tokens are
-- verified by into X-Consumer-Username, as NAME ALGORITHM GRACE SECRET. Whatever goes wrong here,
-- the request does not pass.
local function valid(request, token, algorithm, grace, secret)
  local signed, payload, signature = token:match("^([%w_-]+%.([%w_-]+))%.([%w_-]+)$")
  secret, signature = decoded(secret), decoded(signature)
  if algorithm == "HS256" then
    if not equal(hmac(secret, signed), signature) then return false end
  elseif not request:verifySignature("sha256", request:importPublicKey(secret, #secret):get(), signature, #signature, signed, #signed) then
    return false
  end
  payload = decoded(payload)
  local function time(claim) return tonumber(payload:match('"' .. claim .. '"%s*:%s*(%d+)')) end
  local now, ends, begins = os.time(), time("exp"), time("nbf")
  return not (ends and now >= ends + grace or begins and now < begins - grace)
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
    headers:add("x-consumer-username", name)
  else
    request:respond({[":status"] = "401"}, "Client authentication failed.")
  end
end
