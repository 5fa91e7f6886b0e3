
-- This follows responses.lua, and replaces its function where several global rules change responses. The first rule has
-- its settings where that script reads them, and each further one under its number. Of their statuses and bodies
-- the first that applies holds.
local function rules_of(response)
  local first = {number = 0, prefix = "x-muster-rule-"}
  local rules = {first}
  for name, value in pairs(response:filterContext()) do
    if tonumber(name) then
      value.number, value.prefix = tonumber(name), "x-muster-rule-" .. name .. "-"
      rules[#rules + 1] = value
    else
      first[name] = value
    end
  end
  table.sort(rules, function(a, b) return a.number < b.number end)
  return rules
end

function envoy_on_response(response)
  local route, rules, headers = response:metadata(), rules_of(response), response:headers()
  local head, original = headers:get("x-muster-method") == "HEAD", tonumber(headers:get(":status"))
  headers:remove("x-muster-method")
  local of_route = applies(route:get("when"), original)
  local function setting(name)
    local value = of_route and route:get(name)
    for _, rule in ipairs(rules) do value = value or applies(rule.when, original) and rule[name] end
    return original ~= 101 and value
  end
  local status, body = setting("status"), setting("body")
  if status then headers:replace(":status", status) end
  local final = headers:get(":status")
  local none = final == "204" or final == "304"
  if none and (status or body) then body = "" elseif body then body = bytes(body) end
  if body then
    for _, name in ipairs({"content-encoding", "last-modified", "etag", "content-length"}) do headers:remove(name) end
    if not none then headers:add("content-length", tostring(#body)) end
  end
  for _, rule in ipairs(rules) do change(headers, rule.headers, rule.prefix, applies(rule.when, original)) end
  change(headers, route:get("headers"), "x-muster-route-", of_route)
  if not body then return end
  local sent = head or none
  for chunk in response:bodyChunks() do
    chunk:setBytes(sent and "" or body)
    sent = true
  end
  if not sent then response:body(true):setBytes(body) end
end
