-- muster/responses/1
-- Gives a response the status and the body that the route's metadata or, for what is not
-- there, a global rule names. Bytes that are no UTF-8 come as code points.
-- Settings with "when" apply to the statuses in its ranges only, and bring their own "headers".
local function bytes(s)
  return (s:gsub("([\194\195])(.)", function(high, low) return string.char((high:byte() - 194) * 64 + low:byte()) end))
end

---@param when number[]? the first and the last status of each range
---@param status number
---@return boolean
local function applies(when, status)
  for i = 1, #(when or {}), 2 do
    if when[i] <= status and status <= when[i + 1] then return true end
  end
  return not when
end

-- Each change is "-" (remove), "=" (set) or "+" (add) and a name. Its value is in a private header.
---@param headers table
---@param changes string[]?
---@param prefix string of the private headers
---@param on boolean false only removes the private headers
local function change(headers, changes, prefix, on)
  for i, text in ipairs(changes or {}) do
    local how, name, value = text:sub(1, 1), text:sub(2), headers:get(prefix .. i)
    headers:remove(prefix .. i)
    if on and (how == "-" or how == "=" and value) then headers:remove(name) end
    if on and value then headers:add(name, value) end
  end
end

function envoy_on_response(response)
  local route, rule = response:metadata(), response:filterContext()
  local function has(settings) return settings:get("status") or settings:get("body") or settings:get("when") end
  if not (has(route) or has(rule)) then return end
  local headers = response:headers()
  local head, original = headers:get("x-muster-method") == "HEAD", tonumber(headers:get(":status"))
  headers:remove("x-muster-method")
  local of_route, of_rule = applies(route:get("when"), original), applies(rule:get("when"), original)
  local function setting(name) return original ~= 101 and (of_route and route:get(name) or of_rule and rule:get(name)) end
  local status, body = setting("status"), setting("body")
  if status then headers:replace(":status", status) end
  local final = headers:get(":status")
  local none = final == "204" or final == "304"
  if none and (status or body) then body = "" elseif body then body = bytes(body) end
  if body then
    for _, name in ipairs({"content-encoding", "last-modified", "etag", "content-length"}) do headers:remove(name) end
    if not none then headers:add("content-length", tostring(#body)) end
  end
  change(headers, rule:get("headers"), "x-muster-rule-", of_rule)
  change(headers, route:get("headers"), "x-muster-route-", of_route)
  if not body then return end
  local sent = head or none
  for chunk in response:bodyChunks() do
    chunk:setBytes(sent and "" or body)
    sent = true
  end
  if not sent then response:body(true):setBytes(body) end
end
