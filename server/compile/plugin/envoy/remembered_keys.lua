
-- This follows jwt_token.lua and memory.lua. That script runs before anybody has verified the token, and shares no state
-- with the one that does. So a new token waits in one of a few slots, and only the response lets it into the memory.
local SLOTS = 64
local waiting, tickets = {}, 0
local read, find, new = key_of, envoy_on_request, nil

function key_of(token, claim, required)
  local question = (required and table.concat(required, " ") or "") .. ":" .. claim
  local entry = recall(token)
  if entry and entry[question] then return entry[question] end
  local key = read(token, claim, required)
  new = key and {token = token, question = question, key = key}
  return key
end

function envoy_on_request(request)
  new = nil
  find(request) -- it never yields, so new is of this request
  if not new then return end
  tickets = tickets + 1
  new.ticket, waiting[tickets % SLOTS] = tickets, new
  request:streamInfo():dynamicMetadata():set(NOTES, "ticket", tickets)
end

function envoy_on_response(response)
  if not next(waiting) then return end
  local notes = response:streamInfo():dynamicMetadata():get(NOTES)
  local found = notes and notes.ticket and waiting[notes.ticket % SLOTS]
  if not found or found.ticket ~= notes.ticket then return end
  waiting[notes.ticket % SLOTS] = nil
  if not notes.valid then return end
  -- Routes may read different claims of one token.
  local entry = recall(found.token) or {size = 0}
  if not entry[found.question] then
    entry[found.question], entry.size = found.key, entry.size + 64 + #found.question + #found.key
    remember(found.token, entry)
  end
end
