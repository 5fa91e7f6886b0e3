package cli

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
)

// numbered joins n copies of a text, in which # stands for the number of the copy.
func numbered(n int, text, separator string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(text, "#", strconv.Itoa(i))
	}
	return strings.Join(all, separator)
}

// lintAllocations returns the bytes that lint allocates to refuse a file. The test must not be parallel.
func lintAllocations(t *testing.T, text, says string) uint64 {
	t.Helper()
	var before, after runtime.MemStats
	var out strings.Builder
	env := testEnv(t.TempDir(), nil, newLines(), newLines())
	env.Stdin, env.Stdout, env.Stderr = strings.NewReader(text), &out, &out
	runtime.ReadMemStats(&before)
	code := Run(t.Context(), []string{"lint", "-"}, env)
	runtime.ReadMemStats(&after)
	if code != 2 || !strings.Contains(out.String(), says) {
		t.Fatalf("exit code %d: %.1000s", code, &out)
	}
	return after.TotalAlloc - before.TotalAlloc
}

func TestLint_StopsAtTheCompiledSize(t *testing.T) {
	testmode.SkipIfShort(t)
	cost := func(hosts int) uint64 {
		return lintAllocations(t, fmt.Sprintf("services: [{name: shop, upstream: {nodes: {'a:80': 1}}, hosts: [%s], routes: [%s]}]",
			numbered(hosts, "h#.test", ","), numbered(500, "{uri: /p#}", ",")), "the costliest objects are service/shop")
	}
	if near, far := cost(60), cost(600); far > 2*near {
		t.Errorf("%d bytes just past the limit, %d at ten times that", near, far)
	}
}

func TestLint_ProblemsOfOneObjectCostTheirNumber(t *testing.T) {
	for name, fields := range map[string]func(n int) string{
		"plugins":    func(n int) string { return "plugins: {" + numbered(n, "p#: {}", ",") + "}" },
		"conditions": func(n int) string { return "vars: [" + numbered(n, "[arg_#, ~~, '(']", ",") + "]" },
		"addresses":  func(n int) string { return "plugins: {ip-restriction: {whitelist: [" + numbered(n, "x#", ",") + "]}}" },
	} {
		cost := func(n int) uint64 {
			return lintAllocations(t, "routes: [{uri: /, upstream: {nodes: {'a:80': 1}}, "+fields(n)+"}]", "problems")
		}
		if few, many := cost(200), cost(800); many > 5*few {
			t.Errorf("%s: %d bytes for 200, %d for 800", name, few, many)
		}
	}
}
