package lua

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// text defines a and b as equal strings of 64 KiB that share no memory.
const text = `local a, b = ("x"):rep(65536), ("x"):rep(65536) `

// runaways each repeat one kind of work. The long suite also measures their time and memory.
var runaways = []struct {
	name, source string
	limit        error
}{
	{"while", `while true do end`, ErrSteps},
	{"repeat", `repeat until false`, ErrSteps},
	{"goto", `::again:: goto again`, ErrSteps},
	{"for without a step", `for i = 1, 2, 0 do end`, ErrSteps},
	{"iterator", `for _ in type, 1 do end`, ErrSteps},
	{"tail calls", `local function f() return f() end f()`, ErrSteps},
	{"pcall around a loop", `while true do pcall(function() while true do end end) end`, ErrSteps},
	{"xpcall's handler", `xpcall(error, function() while true do end end)`, ErrSteps},
	{"caught errors", `local t = {} while true do pcall(error, t) end`, ErrSteps},
	{"deep unwinding", `local t = {} local function f(n) if n == 0 then error(t) end f(n - 1) end while true do pcall(f, 190) end`, ErrSteps},
	{"equal strings", text + `while a == b do end`, ErrSteps},
	{"ordered strings", text + `while a <= b do end`, ErrSteps},
	{"long key", text + `local t = {[a] = 1} while t[b] do end`, ErrSteps},
	{"long key in next", text + `local t = {[a] = 1} while true do next(t, b) end`, ErrSteps},
	{"long keys in a compaction", text + `local t = {} for i = 1, 9 do t[a:sub(i)] = 1 end for i = 1, 1e9 do t[-i] = 1 t[-i] = nil end`, ErrSteps},
	{"long numeral", `local n = ("1"):rep(1000) while n + 0 do end`, ErrSteps},
	{"tiny numeral", `while "5e-324" + 0 do end`, ErrSteps},
	{"numeral with a base", `local n = ("1"):rep(1000) while tonumber(n, 2) do end`, ErrSteps},
	{"many digits", `while ("%.99e"):format(1e-300) do end`, ErrSteps},
	{"fmod", `while math.fmod(1.7e308, 3e-308) do end`, ErrSteps},
	{"powers", `while 10 ^ -7 + 1.0000001 ^ 1e15 do end`, ErrSteps},
	{"next over deleted keys", `local t = {} for i = 1, 2000 do t[-i] = 1 end for k in pairs(t) do t[k] = nil end while not next(t) do end`, ErrSteps},
	{"clear", `local t = {} for i = 1, 2000 do t[-i] = 1 end while true do table.clear(t) end`, ErrSteps},
	{"insert at the front", `local t = {} while true do table.insert(t, 1, true) end`, ErrSteps},
	{"insert before the front", `table.insert({}, -1e15, 1)`, ErrSteps},
	{"remove at the front", `local t = {} for i = 1, 2000 do t[i] = i end while true do t[#t + 1] = table.remove(t, 1) end`, ErrSteps},
	{"move", `table.move({}, 1, 1e15, 2)`, ErrSteps},
	{"sort", `local t = {} for i = 1, 2000 do t[i] = -i end while true do table.sort(t) end`, ErrSteps},
	{"unpack", `local t = {} while true do unpack(t, 1, 7000) end`, ErrSteps},
	{"varargs", `local function f(...) return f(...) end f(unpack({}, 1, 3000))`, ErrSteps},
	{"many arguments", `local function f(...) while math.max(...) do end end f(("x"):rep(3000):byte(1, -1))`, ErrSteps},
	{"chain of __index", `local t = {} for i = 1, 98 do t = setmetatable({}, {__index = t}) end while not t.x do end`, ErrSteps},
	{"backtracking", `("a"):rep(40):find(("a*"):rep(20) .. "b")`, ErrSteps},
	{"quadratic pattern", text + `a:match("(.-)=(.*)")`, ErrSteps},
	{"long set", text + `a:find("[" .. ("y"):rep(9000) .. "]")`, ErrSteps},
	{"balance", `("("):rep(65536):find("%b()")`, ErrSteps},
	{"back reference", text + `a:find("(.*)%1y")`, ErrSteps},
	{"plain find", text + `while not a:find(b:sub(1, 30000) .. "y", 1, true) do end`, ErrSteps},
	{"plain find of a short text", text + `while not a:find("xxxxxxxy", 1, true) do end`, ErrSteps},
	{"empty replacements", text + `local r = ("%1"):rep(9000) a:gsub("(y?)", r)`, ErrSteps},
	{"format flags", `local f = "%" .. ("-"):rep(9000) .. ".0s" while f:format("") do end`, ErrSteps},

	{"doubling", `local s = "x" while true do s = s .. s end`, ErrMemory},
	{"rep", `pcall(string.rep, "x", 1e9)`, ErrMemory},
	{"rep that overflows", `("xxxx"):rep(2 ^ 62, "yyyy")`, ErrMemory},
	{"array", `local t = {} for i = 1, 1e9 do t[i] = i + 0.5 end`, ErrMemory},
	{"sparse keys", `local t = {} for i = 1, 1e9 do t[i * 5e6] = i + 0.5 end`, ErrMemory},
	{"substrings", text + `local t = {} while true do t[#t + 1] = a:sub(2) end`, ErrMemory},
	{"tables", `local t while true do t = {t} end`, ErrMemory},
	{"records", `local t for i = 1, 1e9 do t = {next = t, n = i + 0.5} end`, ErrMemory},
	{"closures", `local f for i = 1, 1e9 do local g = f f = function() return g, i end end`, ErrMemory},
	{"iterators", `local t = {} while true do t[#t + 1] = ("x"):gmatch("x") end`, ErrMemory},
	{"identities", `while true do tostring({}) end`, ErrMemory},
	{"growing varargs", `local function f(...) return (f(0, unpack({}, 1, 7000))) end f()`, ErrMemory},
	{"gsub", text + `a:gsub(".", b)`, ErrMemory},
	{"concat", text + `local t = {} for i = 1, 2000 do t[i] = "" end table.concat(t, a)`, ErrMemory},
	{"format", text + `local t = {} while true do t[#t + 1] = ("%s%s"):format(a, b) end`, ErrMemory},
	{"error messages", text + `local t = {} while true do t[#t + 1] = select(2, pcall(function() error(a) end)) end`, ErrMemory},
	{"Go's stack", `local function f() return f()` + strings.Repeat("+1", 950) + ` end f()`, ErrMemory},

	{"recursion", `local function f() f() end f()`, ErrDepth},
	{"recursion in pcall", `local function f() pcall(f) pcall(f) end f()`, ErrDepth},
	{"natives only", `local t = setmetatable({}, {__call = pcall}) t()`, ErrDepth},
	{"__index", `return setmetatable({}, {__index = function(t, k) return t[k] end}).x`, ErrDepth},
	{"__tostring", `tostring(setmetatable({}, {__tostring = tostring}))`, ErrDepth},
	{"gsub's function", `local function f(s) return s:gsub(".", f) end f("x")`, ErrDepth},
	{"pattern", `("a"):rep(300):find(("a?"):rep(300))`, ErrDepth},
}

// runRunaway calls atLimit when a budget ends, while the script still holds its values.
func runRunaway(t *testing.T, source string, limit error, steps, bytes int, atLimit func()) {
	s := NewState(steps, bytes)
	s.Refill = func(*State) { atLimit() }
	_, err := runIn(s, source)
	if e, ok := errors.AsType[*Error](err); !ok || !errors.Is(err, limit) || e.Chunk != "t" || e.Line != 1 {
		t.Errorf("got %v, want t:1: %v", err, limit)
	}
}

func TestRunaways_EndAtTheRightLimit(t *testing.T) {
	for _, r := range runaways {
		t.Run(r.name, func(t *testing.T) { runRunaway(t, r.source, r.limit, 400_000, 1<<20, func() {}) })
	}
}

func TestLimits_ReachedExactly(t *testing.T) {
	const source = `local function f(n) if n > 1 then f(n - 1) end end f(%d)`
	if _, err := run(fmt.Sprintf(source, maxCalls-1)); err != nil { // the chunk is a call too
		t.Error(err)
	}
	if _, err := run(fmt.Sprintf(source, maxCalls)); !errors.Is(err, ErrDepth) {
		t.Errorf("got %v", err)
	}
}
