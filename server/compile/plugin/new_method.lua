-- muster/new-method/1
-- Changes the method to the one that the route has written into a private header.
function envoy_on_request(request)
  local headers = request:headers()
  local method = headers:get("x-muster-new-method")
  if not method then return end
  headers:remove("x-muster-new-method")
  headers:replace(":method", method)
end
