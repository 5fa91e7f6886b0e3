package lua

import (
	"fmt"
	"sync"
	"testing"
)

const borrowedSource = `local t = {list = {{1}, {2}, {3}}, inner = {deep = {n = 1}}} for i = 1, 12 do t["k" .. i] = {i} end return t`

func makeTable(t *testing.T, source string) *Table {
	t.Helper()
	made, err := runWith(t, NewState(requestSteps, requestBytes), source, nil)
	if err != nil {
		t.Fatal(err)
	}
	return made[0].(*Table)
}

// The race detector sees a write to the original.
func TestBorrow_BehavesLikeADeepCopy(t *testing.T) {
	const show = ` local function show(v) if type(v) ~= "table" then return tostring(v) end
		local all = {} for k, item in pairs(v) do all[#all + 1] = k .. "=" .. show(item) end return "{" .. table.concat(all, ",") .. "}" end
		return show(t)`
	original := Freeze(makeTable(t, borrowedSource))
	var states sync.WaitGroup
	for _, change := range []string{
		``, `t.inner.deep.n = 2`, `local deep = t.inner.deep t.new = 1 deep.n = 3`, `t.same = t.inner == t.inner and rawget(t, "k1") == select(2, pcall(rawget, t, "k1"))`,
		`for k, v in pairs(t) do v.seen = true t[k] = k ~= "k5" and v or nil end`, `local k, v = next(t) v.first = true`, `for _, v in ipairs(t.list) do v[1] = 0 end`,
		`table.insert(t.list, 1, {0}) t.list[4][1] = 9`, `table.insert(t.list, {4}) t.list[1][1] = 9`, `table.remove(t.list, 1)[1] = 9`, `select(2, unpack(t.list))[1] = 9`,
		`table.sort(t.list, function(a, b) return a[1] > b[1] end) t.list[1][1] = 9`, `table.move(t.list, 1, 2, 1, t.k1)[1][1] = 9`, `table.clear(t.inner)`,
		`setmetatable(t.inner, {__index = function() return 7 end}) t.got = t.inner.none`, `rawset(t.k2, 2, 2)`,
	} {
		states.Go(func() {
			run := func(table func(*State) *Table) string {
				s := NewState(requestSteps, requestBytes)
				return fmt.Sprint(runWith(t, s, change+show, map[string]Value{"t": table(s)}))
			}
			want := run(func(*State) *Table { return makeTable(t, borrowedSource) })
			for range 2 {
				if got := run(func(s *State) *Table { return s.Borrow(original, 0) }); got != want {
					t.Errorf("%s:\ngot  %s\nwant %s", change, got, want)
				}
			}
		})
	}
	states.Wait()
}

func TestBorrow_CostsOnlyWhatIsUsed(t *testing.T) {
	cost := func(entries int) [2]int {
		original := Freeze(makeTable(t, fmt.Sprintf(`local all = {} for i = 1, %d do all["k" .. i] = {n = i} end return {all = all}`, entries)))
		s := NewState(requestSteps, requestBytes)
		if _, err := runWith(t, s, `t.own = 1 t.all.k3.n = t.all.k4.n`, map[string]Value{"t": s.Borrow(original, 0)}); err != nil {
			t.Fatal(err)
		}
		return [2]int{requestSteps - s.Steps, requestBytes - s.Bytes}
	}
	if few, many := cost(5), cost(500); few != many {
		t.Errorf("steps and bytes: %v with 5 entries, and %v with 500", few, many)
	}
}

func TestBorrow_CountsTheOriginalWhileAPartIsKept(t *testing.T) {
	s := NewState(requestSteps, requestBytes)
	copied := s.Borrow(Freeze(makeTable(t, borrowedSource)), 1<<20)
	if got := recount(t, s, []Value{copied.Get("list"), copied.Get("inner")}); got < 1<<20 || got > 1<<20+4096 {
		t.Errorf("%d bytes are charged", got)
	}
}
