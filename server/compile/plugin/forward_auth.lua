-- muster/forward-auth/1
-- Asks a service about the request, as a global rule and the route's metadata say. An answer
-- other than 2xx is the client's. Whatever goes wrong here, the request does not pass.

--- The name under which an upstream behind CGI sees a header.
---@param name string
---@return string
local function folded(name) return (name:gsub("%W", "-")) end

--- Replaces the named headers, in every spelling, by those of the answer.
---@param headers table
---@param names string[]
---@param answer table<string, string|string[]>
local function vouch(headers, names, answer)
  local vouched, sent = {}, {}
  for _, name in ipairs(names) do vouched[folded(name)] = true end
  for name in pairs(headers) do
    if name:sub(1, 1) ~= ":" and vouched[folded(name)] then sent[#sent + 1] = name end
  end
  for _, name in ipairs(sent) do headers:remove(name) end
  for _, name in ipairs(names) do
    headers:remove(name) -- a name may be listed twice
    local values = answer[name] or {}
    if type(values) == "string" then values = {values} end
    for _, value in ipairs(values) do headers:add(name, value) end
  end
end

---@param request table
---@param service table
---@return table? refusal
---@return string? body
local function ask(request, service)
  local headers = request:headers()
  local question = {
    [":method"] = "GET", [":path"] = service.path, [":authority"] = service.host,
    ["x-forwarded-proto"] = headers:get("x-forwarded-proto"),
    ["x-forwarded-method"] = headers:get(":method"),
    ["x-forwarded-host"] = headers:get("x-muster-host"),
    ["x-forwarded-uri"] = headers:get(":path"),
    ["x-forwarded-for"] = headers:get("x-muster-client") or request:streamInfo():downstreamRemoteAddress():match("^%[?(.-)%]?:%d+$"),
  }
  for _, name in ipairs(service.request) do
    question[name] = question[name] or headers:get(name)
  end
  local answer, body = request:httpCall(service.cluster, question, "", {
    timeout_ms = service.timeout, send_xff = false, return_duplicate_headers = true,
  })
  -- Envoy makes an answer of its own if there is none.
  if not answer["x-envoy-upstream-service-time"] then
    if not service.optional then return {[":status"] = service.failed}, "" end
    answer = {}
  elseif tonumber(answer[":status"]) >= 300 then
    local refusal = {[":status"] = answer[":status"]}
    for _, name in ipairs(service.client) do refusal[name] = answer[name] end
    return refusal, body or ""
  end
  vouch(request:headers(), service.upstream, answer) -- the headers from before the call are gone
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
