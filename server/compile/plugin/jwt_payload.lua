
-- This follows jwt_signature.lua. If the route's metadata has a prefix, the payload of a verified token goes behind it into a private header.

local verify = envoy_on_request

function envoy_on_request(request)
  local prefix, token = request:metadata():get("prefix"), request:headers():get("x-muster-token")
  verify(request)
  local headers = request:headers()
  -- The token has gone once it was examined, and the consumer is back only if it was valid.
  if prefix and token and not headers:get("x-muster-token") and headers:get("x-consumer-username") then
    headers:replace("x-muster-payload", prefix .. token:match("%.(.*)%."))
  end
end
