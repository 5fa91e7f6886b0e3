-- What generated programs use. It shows values without addresses, and tables in a fixed order.
local function text(v, depth)
  local kind = type(v)
  if kind == "string" then return string.format("%q", v):gsub("\n", "n") .. "" end
  if kind == "number" then return string.format("%s/%.17g", v, v) end
  if kind == "function" then return kind end
  if kind ~= "table" then return tostring(v) end
  if depth == 2 then return "{...}" end
  local fields = {}
  for key, value in next, v do fields[#fields + 1] = text(key, depth + 1) .. "=" .. text(value, depth + 1) end
  table.sort(fields)
  return "{" .. table.concat(fields, " ") .. "}"
end

function show(...)
  local values = {...}
  for i = 1, select("#", ...) do values[i] = text(values[i], 0) end
  print(table.concat(values, " "))
end

function id(...) return ... end

local class = {}
local function unwrap(v) return type(v) == "table" and rawget(v, "value") or v end
function object(v) return setmetatable({value = v}, class) end
for _, event in ipairs {"add", "sub", "mul", "div", "mod", "pow", "unm", "concat"} do
  class["__" .. event] = function(a, b) show(event, a, b) return object(unwrap(b)) end
end
function class.__eq(a, b) show("eq", a, b) return a.value == b.value and 1 or nil end
function class.__lt(a, b) show("lt", a, b) return text(a, 0) < text(b, 0) end
function class.__call(self, ...) return self.value, ... end
function class.__index(self, key) show("index", key) if key == "method" then return id end return rawget(self, "value") end
function class.__newindex(self, key, v) show("newindex", key, v) if key == "a" then rawset(self, key, v) end end
function class.__tostring() return "object" end
