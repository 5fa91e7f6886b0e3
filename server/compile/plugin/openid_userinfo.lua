-- muster/userinfo/1
-- Writes the claims, which jwt_authn copies from the token in base64url, in standard base64.
local standard = {["-"] = "+", ["_"] = "/"}

function envoy_on_request(request)
  local headers = request:headers()
  local claims = headers:get("x-userinfo")
  if claims then headers:replace("x-userinfo", (claims:gsub("[-_]", standard))) end
end
