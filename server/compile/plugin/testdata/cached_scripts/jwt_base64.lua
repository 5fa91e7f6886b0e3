
-- decoded decodes base64url without padding.
local digits = {}
for i = 0, 63 do
  digits[("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"):byte(i + 1)] = i
end

function decoded(text)
  local out, bits, have = {}, 0, 0
  for i = 1, #text do
    bits, have = bits * 64 + digits[text:byte(i)], have + 6
    if have >= 8 then
      have = have - 8
      out[#out + 1] = string.char(math.floor(bits / 2 ^ have))
      bits = bits % 2 ^ have
    end
  end
  return table.concat(out)
end
