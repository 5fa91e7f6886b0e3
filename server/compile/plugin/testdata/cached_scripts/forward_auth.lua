-- muster/forward-auth/1
-- Asks a service about the request, as a global rule and the route's metadata say. An answer
-- other than 2xx is the client's. Whatever goes wrong here, the request does not pass.
local function ask(request, service)
  local headers = request:headers()
  local question = {
    [":method"] = "GET", [":path"] = service.path, [":authority"] = service.host,
    ["x-forwarded-proto"] = headers:get("x-forwarded-proto"),
    ["x-forwarded-method"] = headers:get(":method"),
    ["x-forwarded-host"] = headers:get("x-muster-host"),
    ["x-forwarded-uri"] = headers:get(":path"),
    ["x-forwarded-for"] = request:streamInfo():downstreamRemoteAddress():match("^%[?(.-)%]?:%d+$"),
  }
  for _, name in ipairs(service.request) do
    question[name] = question[name] or headers:get(name)
  end
  local answer, body = request:httpCall(service.cluster, question, "", {
    timeout_ms = service.timeout, send_xff = false, return_duplicate_headers = true,
  })
  -- Envoy makes an answer of its own if there is none.
  if not answer["x-envoy-upstream-service-time"] then
    if service.optional then return end
    return {[":status"] = service.failed}, ""
  end
  if tonumber(answer[":status"]) >= 300 then
    local refusal = {[":status"] = answer[":status"]}
    for _, name in ipairs(service.client) do refusal[name] = answer[name] end
    return refusal, body or ""
  end
  headers = request:headers() -- those from before the call are gone
  for _, name in ipairs(service.upstream) do
    headers:remove(name)
    local values = answer[name] or {}
    if type(values) == "string" then values = {values} end
    for _, value in ipairs(values) do headers:add(name, value) end
  end
end

function envoy_on_request(request)
  local fine, refusal, body = pcall(function()
    for _, from in ipairs({"filterContext", "metadata"}) do
      local service = request[from](request):get("service")
      if service then
        local refusal, body = ask(request, service)
        if refusal then return refusal, body end
      end
    end
  end)
  if not fine then
    request:logErr("forward-auth: " .. tostring(refusal))
    refusal, body = {[":status"] = "500"}, ""
  end
  if refusal then request:respond(refusal, body) end
end
