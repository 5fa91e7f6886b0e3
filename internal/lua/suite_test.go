package lua

import (
	"math"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// exclusion is a range of lines that is blanked.
type exclusion struct {
	first, last int
	reason      string
}

const (
	toEnd = math.MaxInt

	needsDebug      = "no debug library"
	needsCoroutines = "no coroutines"
	needsFenv       = "no getfenv or setfenv"
	needsGC         = "no weak tables, and no control of the collector"
	needsCLibrary   = "needs the C test library"
	needsOS         = "no io or os"
	needsArg        = "no implicit arg, as in LuaJIT"
	tooManyCalls    = "more than 200 nested calls end the run"
	otherWording    = "syntax errors have other words"
)

// excludedFiles are the files of the Lua 5.1 test suite that do not run.
var excludedFiles = map[string]string{
	"all.lua":        "runs the other files with dofile",
	"api.lua":        "tests the C API",
	"checktable.lua": needsCLibrary,
	"code.lua":       "tests Lua's bytecode",
	"db.lua":         needsDebug,
	"files.lua":      needsOS,
	"gc.lua":         needsGC,
	"main.lua":       "tests the program lua",
	"verybig.lua":    "writes a source over MaxSource to a file",
}

// suiteFiles are the files that run. The slow ones run only in the long suite.
var suiteFiles = []struct {
	name       string
	slow       bool
	exclusions []exclusion
}{
	{"attrib.lua", false, []exclusion{{1, 236, "no require or package"}}},
	{"big.lua", true, []exclusion{{1, 16, "a string of 4 GB ends the run"}, {360, 362, needsCoroutines}}},
	{"calls.lua", false, []exclusion{{100, 100, tooManyCalls}, {239, 268, "no load"}}},
	{"closure.lua", false, []exclusion{{2, 2, "gopher-lua's copy begins a comment here, around tests that pass"}, {24, 40, needsGC}, {157, toEnd, needsCoroutines}}},
	{"constructs.lua", true, []exclusion{{189, 189, needsDebug}}},
	{"errors.lua", false, []exclusion{
		{38, 38, otherWording}, {39, 40, "empty statements are accepted, as in Lua 5.2"}, {44, 44, "a call may begin on a new line, as in Lua 5.2"},
		{48, 51, otherWording}, {107, 107, needsGC}, {111, 111, needsOS}, {141, 167, tooManyCalls}, {190, 196, otherWording}, {211, 247, otherWording},
	}},
	{"events.lua", false, []exclusion{{5, 5, needsFenv}, {10, 14, needsFenv}, {293, 299, needsFenv}, {330, 357, needsDebug}}},
	{"literals.lua", false, []exclusion{{155, 157, needsCoroutines}, {161, 173, needsOS}}},
	{"locals.lua", false, []exclusion{{55, 83, needsFenv}}},
	{"math.lua", false, []exclusion{{126, 144, needsOS}, {164, 165, needsCLibrary}}},
	{"nextvar.lua", false, []exclusion{{234, 246, needsFenv}}},
	{"pm.lua", false, nil},
	{"sort.lua", true, nil},
	{"strings.lua", false, []exclusion{{144, 165, needsOS}}},
	{"vararg.lua", false, []exclusion{{24, 26, needsArg}, {47, 48, needsArg}}},
}

// restoredLines are ranges of tests that gopher-lua has turned into comments, because it fails them.
var restoredLines = map[string][][2]int{
	"pm.lua":      {{70, 70}, {107, 107}, {110, 110}, {263, 279}},
	"strings.lua": {{102, 102}, {124, 124}},
}

// suitePrelude supplies names that the files use only in passing.
const suitePrelude = `
local function copy(t) local c = {} for k, v in pairs(t) do c[k] = v end return c end
math, string = copy(math), copy(string)
math.mod, string.gfind = math.fmod, string.gmatch
function collectgarbage() end
function stat() end
debug = {getinfo = function() return {currentline = tonumber(select(2, pcall(error, "", 3)):match(":(%d+):"))} end}
os = {clock = function() return 0 end}
`

var suiteDirectory = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/yuin/gopher-lua").Output()
	return filepath.Join(strings.TrimSpace(string(out)), "_lua5.1-tests"), err
})

func runSuite(t *testing.T, slow bool) {
	dir, err := suiteDirectory()
	if err != nil {
		t.Fatal(err)
	}
	unlisted, _ := filepath.Glob(filepath.Join(dir, "*.lua"))
	unlisted = slices.DeleteFunc(unlisted, func(name string) bool { return excludedFiles[filepath.Base(name)] != "" })
	if len(unlisted) != len(suiteFiles) {
		t.Errorf("%d files are neither run nor excluded", len(unlisted)-len(suiteFiles))
	}
	for _, file := range suiteFiles {
		if file.slow != slow {
			continue
		}
		t.Run(file.name, func(t *testing.T) {
			lines := strings.Split(readFile(t, filepath.Join(dir, file.name)), "\n")
			for _, r := range restoredLines[file.name] {
				for i := r[0] - 1; i < r[1]; i++ {
					lines[i] = strings.TrimPrefix(lines[i], "--")
				}
			}
			for _, e := range file.exclusions {
				clear(lines[e.first-1 : min(e.last, len(lines))])
			}
			source := strings.ReplaceAll(suitePrelude, "\n", " ") + strings.Join(lines, "\n")
			if _, err := runIn(NewState(2e9, 4<<30), source); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestLua51Suite(t *testing.T) { runSuite(t, false) }
