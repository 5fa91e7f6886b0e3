
---@type fun(text: string): string
local function trimmed(text) return text:match("^.*[^ \t]") or "" end

-- cookies lists the cookies of a request, each with its name and its value as it was sent.
---@type fun(headers: table): {name: string, value: string}[]
function cookies(headers)
  local all = {}
  for i = 0, headers:getNumValues("cookie") - 1 do
    for pair in headers:getAtIndex("cookie", i):gmatch("[^; \t][^;]*") do
      local name, value = pair:match("^([^=]*)=(.*)")
      if name then all[#all + 1] = {name = trimmed(name), value = trimmed(value)} end
    end
  end
  return all
end

-- cookie returns the value of the first cookie with a name, without its quotes.
---@type fun(headers: table, name: string): string?
function cookie(headers, name)
  for _, one in ipairs(cookies(headers)) do
    if one.name == name then return one.value:match('^"(.*)"$') or one.value end
  end
end
