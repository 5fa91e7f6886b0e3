package lua

import (
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
)

// forEachCase calls f with each program of testdata/cases.txtar and the output that follows it.
func forEachCase(t *testing.T, f func(t *testing.T, program, want string)) {
	files := txtar.Parse([]byte(readFile(t, "testdata/cases.txtar"))).Files
	for i := 0; i < len(files); i += 2 {
		t.Run(strings.TrimSuffix(files[i].Name, ".lua"), func(t *testing.T) { f(t, string(files[i].Data), string(files[i+1].Data)) })
	}
}

func sameOutput(t *testing.T, got, want string) {
	t.Helper()
	if strings.TrimSpace(got) != strings.TrimSpace(want) {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestCases_PrintWhatLuaJITPrints(t *testing.T) {
	prelude := compilePrelude(t)
	forEachCase(t, func(t *testing.T, program, want string) {
		got, err := runAfter(prelude, program)
		if err != nil {
			got += err.Error()
		}
		sameOutput(t, got, want)
	})
}

func TestGeneratedPrograms_Run(t *testing.T) {
	prelude := compilePrelude(t)
	for i := range uint64(20) {
		if out, err := runAfter(prelude, generateProgram(1, i)); err != nil || strings.Count(out, "\n") < 9 {
			t.Errorf("program %d: %v, after the output:\n%s", i, err, out)
		}
	}
}

// The differences from Debian's LuaJIT that DESIGN.md lists.
func TestDifferencesFromLuaJIT(t *testing.T) {
	for source, want := range map[string]string{
		`for k in pairs {z = 1, a = 2, 10, [5] = 3} do print(k) end`: "1\nz\na\n5",
		`local t = {} print(t, print, t, ("%p %p"):format(t, 1))`:    "table: 0x00000001\tfunction: 0x00000002\ttable: 0x00000001\t0x00000001 NULL",
		`print(#{1, nil, 3})`:              "3",
		`print(("abc"):sub(1, math.huge))`: "abc",
		`print(pcall(string.rep))`:         "false\tbad argument #1 to 'rep' (string expected, got no value)",
		`print(#setmetatable({1}, {__len = function() return 5 end}), rawlen({1}))`:               "5\t1",
		`local t = table.pack(1, nil) print(t.n, table.unpack(t, 1, t.n))`:                        "2\t1\tnil",
		`local t = table.new(9, 9) t[1], t.a = 1, 2 table.clear(t) print(next(t))`:                "nil",
		`print(pairs(setmetatable({}, {__pairs = function() return 1, 2, 3, 4 end})))`:            "1\t2\t3",
		`print(ipairs(setmetatable({}, {__ipairs = function() return 1 end})))`:                   "1\tnil\tnil",
		`math.randomseed(1) local a = math.random() math.randomseed(1) print(a == math.random())`: "false",
	} {
		got, err := run(source)
		if err != nil {
			t.Errorf("%s: %v", source, err)
		}
		sameOutput(t, got, want)
	}
}
