
-- This follows jwt_signature.lua and memory.lua. It remembers only that a token is signed with a secret. key-auth finds the
-- consumer's algorithm, secret and grace period anew for each request, and the times are compared each time.
local check = valid

---@type fun(request: table, token: string, algorithm: string, grace: number, secret: string): boolean?
local function remembered(request, token, algorithm, grace, secret)
  local entry = recall(token)
  if not entry or entry.algorithm ~= algorithm or entry.secret ~= secret then
    local is = check(request, token, algorithm, grace, secret)
    if is then remember(token, {algorithm = algorithm, secret = secret, size = #secret}) end
    return is
  end
  if not entry.times then -- read at the second use, so that a token for one request costs no more
    local claims = json(decoded(token:match("%.(.*)%.")))
    entry.times = {exp = claims.exp, nbf = claims.nbf}
  end
  return timely(entry.times, grace)
end

function valid(request, token, algorithm, grace, secret)
  local is = remembered(request, token, algorithm, grace, secret)
  if is then
    local metadata = request:streamInfo():dynamicMetadata()
    if metadata:get(NOTES) then metadata:set(NOTES, "valid", true) end
  end
  return is
end
