
-- json decodes a JSON text (RFC 8259), or raises an error. Of duplicate names the last counts. Like
-- APISIX it refuses more than 1000 nested arrays and objects. Its time is linear in the text's length.
null = {}
local literals = {["true"] = true, ["false"] = false, null = null}
local escapes = {['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", f = "\f", n = "\n", r = "\r", t = "\t"}

---@type fun(code: integer): string
local function utf8(code)
  if code < 0x80 then return string.char(code) end
  local tail, room = "", 0x40
  repeat
    tail = string.char(0x80 + code % 64) .. tail
    code, room = math.floor(code / 64), room / 2
  until code < room
  return string.char(256 - 2 * room + code) .. tail
end

---@type fun(text: string): any
function json(text)
  local at = 1

  -- take consumes a pattern that ends with a position capture, and returns its other capture.
  ---@type fun(pattern: string): string?
  local function take(pattern)
    local found, after = text:match(pattern, at)
    at = after or at
    return found
  end

  ---@type fun(pattern: string): string?
  local function token(pattern)
    take("^([ \t\r\n]*)()")
    return take(pattern)
  end

  ---@type fun(): string
  local function character()
    local code = tonumber(assert(take("^u(%x%x%x%x)()")), 16)
    if code < 0xd800 or code > 0xdfff then return utf8(code) end
    local low = code < 0xdc00 and take("^\\u([dD][c-fC-F]%x%x)()")
    return utf8(low and 0x10000 + (code - 0xd800) * 0x400 + tonumber(low, 16) - 0xdc00 or 0xfffd)
  end

  ---@type fun(): string
  local function rest_of_string()
    local parts = {}
    while true do
      parts[#parts + 1] = take('^([^"\\%z\1-\31]*)()')
      if take('^(")()') then return table.concat(parts) end
      assert(take("^(\\)()"))
      local short = take('^(["\\/bfnrt])()')
      parts[#parts + 1] = short and escapes[short] or character()
    end
  end

  ---@type fun(depth: integer): any
  local function value(depth)
    if token('^(")()') then return rest_of_string() end
    local word = take("^(%l+)()")
    if word then
      assert(literals[word] ~= nil)
      return literals[word]
    end
    local open = take("^([%[{])()")
    if not open then
      local whole = assert(take("^(%-?0)()") or take("^(%-?%d+)()"))
      local number = tonumber(whole .. (take("^(%.%d+)()") or "") .. (take("^([eE][%+%-]?%d+)()") or ""))
      assert(number - number == 0) -- finite
      return number
    end
    assert(depth < 1000)
    local all, close = {}, open == "{" and "^(})()" or "^(%])()"
    if token(close) then return all end
    repeat
      local name = #all + 1
      if open == "{" then
        assert(token('^(")()'))
        name = rest_of_string()
        assert(token("^(:)()"))
      end
      all[name] = value(depth + 1)
    until not token("^(,)()")
    assert(token(close))
    return all
  end

  local result = value(0)
  assert(not token("^(.)()"))
  return result
end
