package cli

import (
	"strings"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// printCodeDiff prints the changed lines of a field, and reports whether it is Lua source.
func printCodeDiff(t *cmdline.Table, change *musterv1.ResourceChange, path string) bool {
	var sides [2]string
	for i, r := range []*musterv1.Resource{change.GetBefore(), change.GetAfter()} {
		for _, s := range resource.Sources(r) {
			if s.Path == path {
				sides[i] = strings.TrimSuffix(s.Text, "\n") + "\n"
			}
		}
	}
	_, hunks, found := strings.Cut(string(diff.Diff("", []byte(sides[0]), "", []byte(sides[1]))), "\n@@")
	if !found {
		return false
	}
	colours := map[byte]string{'+': cmdline.Green, '-': cmdline.Red, '~': cmdline.Yellow, ' ': cmdline.Plain, '@': cmdline.Plain}
	sign := byte('~')
	if sides[0] == "" {
		sign = '+'
	} else if sides[1] == "" {
		sign = '-'
	}
	t.Text("%s", t.Paint(colours[sign], "    "+string(sign)+" "+path+":"))
	for line := range strings.Lines("@@" + hunks) {
		t.Text("%s", t.Paint(colours[line[0]], "      "+strings.TrimRight(strings.ReplaceAll(line, "\t", "    "), "\r\n")))
	}
	return true
}
