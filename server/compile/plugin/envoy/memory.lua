
-- A worker's memory of verified tokens, in two generations. A token that is used again moves to the young one.
local GENERATION_BYTES, ENTRY_BYTES = 2 ^ 21, 256
local young, old, used = {}, {}, 0

-- NOTES is the dynamic metadata by which jwt-token asks whether a token was valid, and jwt-signature says so.
local NOTES = "muster.jwt"

-- The entry's field size counts its strings.
---@type fun(token: string, entry: table)
local function remember(token, entry)
  local size = ENTRY_BYTES + #token + entry.size
  if used + size > GENERATION_BYTES then young, old, used = {}, young, 0 end
  young[token], used = entry, used + size
end

---@type fun(token: string): table?
local function recall(token)
  local entry = young[token]
  if entry then return entry end
  entry = old[token]
  if entry then remember(token, entry) end
  return entry
end
