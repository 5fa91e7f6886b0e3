-- Runs programs in LuaJIT: luajit -joff driver.lua PRELUDE. Programs and outputs are a line with a length, and the bytes.
local prelude = assert(io.open(arg[1])):read("*a")
for length in io.lines() do
  local lines, globals = {}, setmetatable({}, {__index = _G})
  function globals.print(line) lines[#lines + 1] = line .. "\n" end
  setfenv(assert(loadstring(prelude, "=prelude")), globals)()
  local program, problem = loadstring(io.read(tonumber(length)), "=t")
  if program then program, problem = pcall(setfenv(program, globals)) end
  local output = table.concat(lines) .. (program and "" or tostring(problem))
  io.write(#output, "\n", output)
  io.flush()
end
