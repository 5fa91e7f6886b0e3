package lua

import (
	"runtime"
	"slices"
	"testing"
)

// recount returns what a state is charged for keeping some values.
func recount(t *testing.T, s *State, kept []Value) int {
	t.Helper()
	s.Steps, s.Bytes = requestSteps, requestBytes
	if err := s.Run(func() {
		s.Recount(func(c *Census) {
			for i, v := range kept {
				kept[i] = c.Keep(v)
			}
		})
	}); err != nil {
		t.Fatal(err)
	}
	return requestBytes - s.Bytes
}

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestRecount_ChargesWhatStaysAlive(t *testing.T) {
	const mib, slack = 1 << 20, 256 << 10
	for source, want := range map[string]int{
		`return #big`:                    0,
		`return big`:                     4 * mib,
		`return {big, big, [big] = big}`: 4 * mib,
		`return big:sub(2), big:sub(3)`:  8 * mib,
		`return big:sub(1, 3), {[big:sub(1, 2)] = big:match("^x")}`:              0,
		`local part = big:sub(1, 3) return function() return part end`:           0,
		`return function() return big end`:                                       4 * mib,
		`return big:gmatch("x")`:                                                 4 * mib,
		`return big:sub(1, 3):gmatch(big:sub(1, 1))`:                             0,
		`return setmetatable({}, {__index = {big}})`:                             4 * mib,
		`local t = {[big] = 1} t[big] = nil return t`:                            4 * mib,
		`local t = {big} t[2] = t return t`:                                      4 * mib,
		`tostring({big})`:                                                        0,
		`local function f(...) return select("#", ...) end f(big:byte(1, 7000))`: 0,
		`return string, math, string.rep`:                                        0,
	} {
		before, s := liveHeap(), NewState(requestSteps, requestBytes)
		kept, err := runWith(t, s, `local big = ("x"):rep(4 * 2^20) `+source, nil)
		if err != nil {
			t.Fatal(err)
		}
		charged, alive := recount(t, s, kept), liveHeap()-before
		if charged < want || charged > want+slack || alive > charged+slack {
			t.Errorf("%s: %d bytes are charged and %d alive, want %d", source, charged, alive, want)
		}
		runtime.KeepAlive(s)
		runtime.KeepAlive(kept)
	}
}

func TestRecount_ChangesNothingForTheScript(t *testing.T) {
	s := NewState(requestSteps, requestBytes)
	kept, err := runWith(t, s, `local t, words = {}, ("a b"):gmatch("%a") tostring({})
		for i = 1, 20 do t["key" .. i] = "value" .. i end
		local name = tostring(t) words()
		return function() return t.key17, words(), tostring(t) == name, tostring({}) ~= name end`, nil)
	if err != nil {
		t.Fatal(err)
	}
	recount(t, s, kept)
	if got, err := runWith(t, s, "return f()", map[string]Value{"f": kept[0]}); err != nil || !slices.Equal(got, []Value{"value17", "b", true, true}) {
		t.Errorf("got %v, %v", got, err)
	}
}
