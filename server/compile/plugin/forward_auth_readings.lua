
-- This follows forward_auth.lua in a group that keeps escaped slashes. The service must also admit each reading of the path.

local ask_once = ask

---@param request table
---@param service table
---@return boolean
local function admits_readings(request, service)
  local target, vouched, refusal = request:headers():get(":path"), service.upstream, nil
  service.upstream = {} -- only the answer about the path itself changes the request
  for number = 1, 3 do
    local reading = request:headers():get("x-muster-reading-" .. number)
    if not reading or refusal then break end
    request:headers():replace(":path", reading:match("^[^?]*") .. target:match("^[^?]*(.*)$")) -- a key may have left the query
    refusal = ask_once(request, service)
    request:headers():replace(":path", target)
  end
  service.upstream = vouched
  return not refusal
end

ask = function(request, service)
  local admitted = admits_readings(request, service)
  local refusal, body = ask_once(request, service)
  if refusal or admitted then return refusal, body end
  return {[":status"] = "400"}, ""
end
