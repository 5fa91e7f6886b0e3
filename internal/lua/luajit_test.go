//go:build lua

package lua

import (
	"bufio"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testseed"
)

var (
	generateFor = flag.String("lua.duration", cmp.Or(os.Getenv("MUSTER_LUA_TIME"), "1m"), "how long to compare generated programs with LuaJIT")
	programSeed = flag.Uint64("lua.seed", 0, "the seed of the generated programs; by default MUSTER_TEST_SEED, or 1")
	onlyProgram = flag.Int("lua.program", -1, "compare and print only the generated program with this number")
)

// startLuaJIT returns a function that runs a program after the prelude, and returns its output.
func startLuaJIT(t *testing.T) func(program string) string {
	cmd := exec.CommandContext(t.Context(), "luajit", "-joff", "testdata/driver.lua", "testdata/prelude.lua")
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	pipe, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatalf("%v; `make lua` installs LuaJIT", err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the context has ended it
	out := bufio.NewReader(pipe)
	return func(program string) string {
		watchdog := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
		defer watchdog.Stop()
		fmt.Fprintf(in, "%d\n%s", len(program), program)
		var length int
		_, err := fmt.Fscanln(out, &length)
		output := make([]byte, length)
		if err == nil {
			_, err = io.ReadFull(out, output)
		}
		if err != nil {
			t.Fatalf("LuaJIT: %v, in:\n%s", err, program)
		}
		return string(output)
	}
}

// operandName is in LuaJIT's messages also for (a or b).x, where it is a guess from the last instruction.
var operandName = regexp.MustCompile(`(?:local|global|upvalue|field|method) '.*' \((a \w+ value)\)`)

// firstDifference returns "" for equal outputs.
func firstDifference(got, want string) string {
	gotLines, wantLines := strings.Split(got+"\n(end)", "\n"), strings.Split(want+"\n(end)", "\n")
	for i := range min(len(gotLines), len(wantLines)) {
		if gotLines[i] != wantLines[i] && gotLines[i] != operandName.ReplaceAllString(wantLines[i], "$1") {
			return fmt.Sprintf("line %d of the output is\n%.400s\nand LuaJIT's\n%.400s", i+1, gotLines[i], wantLines[i])
		}
	}
	return ""
}

func TestLuaJIT_GeneratedPrograms(t *testing.T) {
	duration, err := time.ParseDuration(*generateFor)
	if err != nil {
		t.Fatal(err)
	}
	seed := *programSeed
	if seed == 0 {
		seed = testseed.Value()
	}
	luajit, prelude := startLuaJIT(t), compilePrelude(t)
	var compared, lines, limited, differing int
	start := time.Now()
	for i := max(*onlyProgram, 0); time.Since(start) < duration; i++ {
		program := generateProgram(seed, uint64(i))
		got, err := runAfter(prelude, program)
		if exceedsLimit(err) { // LuaJIT might not end
			limited++
		} else {
			if err != nil {
				got += err.Error()
			}
			compared, lines = compared+1, lines+strings.Count(got, "\n")
			if difference := firstDifference(got, luajit(program)); difference != "" {
				differing++
				t.Errorf("-lua.seed %d -lua.program %d: %s", seed, i, difference)
			}
		}
		if *onlyProgram >= 0 {
			t.Logf("the program:\n%s\nits output:\n%s", program, got)
			return
		}
	}
	t.Logf("seed %d, %v: %d programs with %d lines of output compared, %d differ; %d more exceeded a limit",
		seed, time.Since(start).Round(time.Second), compared, lines, differing, limited)
	if limited > compared/10 {
		t.Error("too many programs exceed a limit")
	}
}

func TestLuaJIT_PrintsWhatTheCasesExpect(t *testing.T) {
	luajit := startLuaJIT(t)
	forEachCase(t, func(t *testing.T, program, want string) { sameOutput(t, luajit(program), want) })
}

// Each library is loaded as lib, and gets random values from value().
func TestLuaJIT_DebianLibraries(t *testing.T) {
	const values = `
local state = 42
local function random(n) state = state * 16807 % 2147483647 return state % n end
local function bytes() local t = {} for i = 1, random(24) do t[i] = random(256) end return string.char(unpack(t)) end
local function value(depth)
  local kind = random(depth > 0 and 7 or 4)
  if kind < 4 then return ({bytes(), random(1e6) / 64, random(2) == 0, "é\u{2028}\"" .. random(9)})[kind + 1] end
  local t = {}
  for i = 1, random(5) do t[kind == 4 and i or ("abcde"):sub(i, i)] = value(depth - 1) end
  return t
end
for _ = 1, 100 do
`
	luajit, prelude := startLuaJIT(t), compilePrelude(t)
	for name, use := range map[string]string{
		"dkjson": `local text = lib.encode(value(3), {indent = random(2) == 0, keyorder = {"a", "b", "c", "d", "e"}})
			show(text, lib.decode(text)) show(lib.decode(text:sub(1, random(#text))))`,
		"basexx": `for _, code in ipairs {"bit", "hex", "base32", "crockford", "base64", "url64", "z85"} do
			local text = lib["to_" .. code](bytes()) show(text, lib["from_" .. code](text or "?")) end`,
		"inspect": `local v = {value(3), [bytes()] = value(1)} v.self = v show(lib(setmetatable(v, {v[1]})), lib(v, {depth = 2}))`,
	} {
		t.Run(name, func(t *testing.T) {
			program := "local function require(name) return ({math = math, string = string, table = table})[name] or error(name) end " +
				"local lib = (function(...) " + readFile(t, "/usr/share/lua/5.1/"+name+".lua") + "\nend)()" + values + use + "\nend"
			got, err := runAfter(prelude, program)
			if difference := firstDifference(got, luajit(program)); err != nil || difference != "" || strings.Count(got, "\n") < 100 {
				t.Errorf("%v; %s", err, difference)
			}
		})
	}
}
