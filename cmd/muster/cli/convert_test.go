package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
)

// No route is at fault when all of them together exceed the size of an xDS resource.
func TestConvert_TooLargeForOneGroupClosesNothing(t *testing.T) {
	testmode.SkipIfShort(t)
	var b strings.Builder
	fmt.Fprintf(&b, "_format_version: '3.0'\nplugins: [{name: request-transformer, config: {append: {headers: ['x-a:%s']}}}]\n", strings.Repeat("a", 8000))
	b.WriteString("services:\n- url: http://s.test\n  routes:\n")
	for i := range 600 {
		fmt.Fprintf(&b, "  - {hosts: [a.test], paths: [/p%d], strip_path: false, protocols: [http, https]}\n", i)
	}
	m := newMachine(t)
	m.must(os.WriteFile(filepath.Join(m.dir, "kong.yaml"), []byte(b.String()), 0o600))
	code, _, stderr := run(t, m.dir, m.vars, "convert", "kong.yaml", "--output-file", "muster.yaml")
	if code != 0 || !strings.Contains(stderr, "the output is too large for one group") || !strings.Contains(stderr, "601 exact, 0 changed, 0 closed; 1 note") {
		t.Errorf("exit code %d:\n%.2000s", code, stderr)
	}
}
