-- muster/responses/1
-- Gives a response the status and the body that the route's metadata or, for what is not
-- there, a global rule names. Bytes that are no UTF-8 come as code points.
local function bytes(s)
  return (s:gsub("([\194\195])(.)", function(high, low) return string.char((high:byte() - 194) * 64 + low:byte()) end))
end

function envoy_on_response(response)
  local route, rule = response:metadata(), response:filterContext()
  local function setting(name) return route:get(name) or rule:get(name) end
  local status, body = setting("status"), setting("body")
  if not (status or body) then return end
  local headers = response:headers()
  local head = headers:get("x-muster-method") == "HEAD"
  headers:remove("x-muster-method")
  if headers:get(":status") == "101" then return end
  if status then headers:replace(":status", status) end
  local final = headers:get(":status")
  local none = final == "204" or final == "304"
  if not (body or none) then return end
  body = none and "" or bytes(body)
  for _, name in ipairs({"content-encoding", "last-modified", "etag", "content-length"}) do headers:remove(name) end
  if not none then headers:add("content-length", tostring(#body)) end
  local sent = head or none
  for chunk in response:bodyChunks() do
    chunk:setBytes(sent and "" or body)
    sent = true
  end
  if not sent then response:body(true):setBytes(body) end
end
