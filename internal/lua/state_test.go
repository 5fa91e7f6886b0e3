package lua

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

// runWith runs a source whose globals include natives.
func runWith(t *testing.T, s *State, source string, natives map[string]Value) (results []Value, err error) {
	globals := Library(natives)
	globals.SetMeta(Library(map[string]Value{"__index": Base()}))
	chunk := mustCompile(t, source)
	err = s.Run(func() { results = s.Call(s.Load(chunk, globals)) })
	return results, err
}

func TestRun_ReportsWhereAndWhy(t *testing.T) {
	errExit := errors.New("exit")
	natives := map[string]Value{
		"exit":  func(s *State, _ []Value) []Value { s.Abort(errExit); return nil },
		"raise": func(s *State, _ []Value) []Value { s.Raise("%d raised", 1); return nil },
		"crash": func(_ *State, args []Value) []Value { return []Value{args[0].(string)} },
	}
	for _, c := range []struct {
		source, want string
		cause        error
	}{
		{"\nerror('no')", "t:2: no", nil},
		{"\nerror('no', 0)", "t:2: no", nil},
		{"local function f()\nerror('no', 2) end\nf()", "t:3: no", nil},
		{"error({})", "t:1: (error object is a table value)", nil},
		{"error(('x'):rep(1e6))", "t:1: " + strings.Repeat("x", maxMessage) + "...", nil},
		{"\nreturn raise()", "t:2: 1 raised", nil},
		{"\n\npcall(xpcall, exit, print or type) error('continued')", "t:3: exit", errExit},
		{"pcall(crash, 1)", "t:1: internal error: interface conversion: interface {} is float64, not string", nil},
		{"pcall(function() return string.dump end)", "t:1: string.dump is not supported", nil},
		{"pcall(math.random)", "t:1: math.random is not available here", nil},
	} {
		s := NewState(requestSteps, requestBytes)
		_, err := runWith(t, s, c.source, natives)
		if fmt.Sprint(err) != c.want || (c.cause != nil && !errors.Is(err, c.cause)) {
			t.Errorf("%q: got %.100v, want %.100s", c.source, err, c.want)
		}
		if results, err := runWith(t, s, "return pcall(error, 'again', 0)", nil); err != nil || !slices.Equal(results, []Value{false, "again"}) {
			t.Errorf("%q: the next run gives %v, %v", c.source, results, err)
		}
	}
}

func TestRefill_ExtendsOrEndsARun(t *testing.T) {
	errBusy := errors.New("busy")
	for refills, want := range map[int]error{3: errBusy, 100: nil} {
		s := NewState(0, 0)
		s.Refill = func(s *State) {
			if refills--; refills < 0 {
				s.Abort(errBusy)
			}
			s.Steps, s.Bytes = 1000, 10_000
		}
		if _, err := runWith(t, s, "pcall(function() for i = 1, 5000 do end end)", nil); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestFrozenValues_CannotBeChanged(t *testing.T) {
	made, err := runWith(t, NewState(requestSteps, requestBytes), `
		local n = 0
		return {3, 2, 1, nested = {}, count = function() n = n + 1 end, global = function() g = 1 end, words = ("a b"):gmatch("%a"),
			proxy = setmetatable({}, {__newindex = function(_, k) error("refused " .. k, 0) end})}`, nil)
	if err != nil {
		t.Fatal(err)
	}
	shared := Freeze(made[0].(*Table))
	var states sync.WaitGroup // the race detector sees a write that raises no error
	for _, source := range []string{
		`string.len = nil`, `string.new = 1`, `rawset(math, "pi", 3)`, `setmetatable(table, {})`, `getmetatable("").__index = {}`,
		`getmetatable(string).__index = nil`, `table.clear(bit)`, `shared[1] = nil`, `shared.nested.x = 1`, `table.insert(shared, 1)`,
		`table.insert(shared, 1, 1)`, `table.insert(shared, -1, 1)`, `table.remove(shared)`, `table.sort(shared)`, `table.move({1}, 1, 1, 1, shared)`,
		`shared.count()`, `shared.global()`, `shared.words()`, `getmetatable(shared.proxy).__newindex = nil`,
		`for k in pairs(shared) do end assert(select(2, pcall(function() shared.proxy.x = 1 end)) == "refused x") rawset(shared.proxy, 1, 1)`,
	} {
		states.Go(func() {
			_, err := runWith(t, NewState(requestSteps, requestBytes), source, map[string]Value{"shared": shared})
			if !strings.HasPrefix(fmt.Sprint(err), "t:") || !strings.Contains(err.Error(), "attempt to change a read-only") {
				t.Errorf("%s: got %v", source, err)
			}
		})
	}
	states.Wait()
	if got := []Value{shared.Get(1.0), shared.Get(2.0), shared.Get(3.0), shared.Len()}; !slices.Equal(got, []Value{3.0, 2.0, 1.0, 3}) {
		t.Errorf("the table has become %v", got)
	}
}

func TestUserdata_IsUsedThroughItsMetatable(t *testing.T) {
	data := func(s *State, args []Value) []Value { return s.Return(args[0].(*Userdata).Data) }
	u := &Userdata{Data: "inside", Meta: Library(map[string]Value{"__index": data, "__call": data, "__len": data, "__tostring": data})}
	got, err := runWith(t, NewState(1000, 1e4), `return type(u), u.x, u(), #u, tostring(u), u == null, tostring(null)`, map[string]Value{"u": u, "null": &Userdata{}})
	if want := []Value{"userdata", "inside", "inside", "inside", "inside", false, "userdata: 0x00000001"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
}

// roleCheck returns a function that does what a request does: a new state, a chunk's top level, and one call.
func roleCheck(t testing.TB) func() {
	chunk := mustCompile(t, `
		local allowed = {admin = true, editor = true}
		return function(conf, roles)
			for role in roles:gmatch("[^, ]+") do
				if allowed[role:lower()] then return end
			end
			return 403, {message = "no role of " .. conf.name}
		end`)
	globals, conf := Freeze(Base()), Freeze(Library(map[string]Value{"name": "shop"}))
	return func() {
		s := NewState(requestSteps, requestBytes)
		if err := s.Run(func() {
			if results := s.Call(s.Call(s.Load(chunk, globals))[0], conf, "viewer, Editor"); len(results) > 0 {
				t.Errorf("refused with %v", results)
			}
		}); err != nil {
			t.Error(err)
		}
	}
}

func TestRequest_AllocatesLittle(t *testing.T) {
	if n := testing.AllocsPerRun(100, roleCheck(t)); n > 25 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkRequest(b *testing.B) {
	b.ReportAllocs()
	for request := roleCheck(b); b.Loop(); {
		request()
	}
}
