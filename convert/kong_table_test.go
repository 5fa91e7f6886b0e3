package convert

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestKongPage(t *testing.T) {
	const file = "../docs/reference/kong-plugins.md"
	code := func(names []string) string { return "`" + strings.Join(names, "`, `") + "`" }
	var b strings.Builder
	fmt.Fprintf(&b, `# Kong plugins

<!-- Generated from convert/kong_table.go by go test ./convert -run TestKongPage -rewrite. -->

What [muster convert](../moving/from-kong.md) does with each field of a Kong plugin's config.

| Treatment | Meaning |
| --- | --- |
| converted | Carried over. A note says so where that is not exact. |
| ignored | Changes nothing that clients or upstreams depend on. |
| reported | Skipped with a note, unless it is empty or has a value under Passes. |
| closes | Closes the route or consumer, unless it is empty or has a value under Passes. |

Any other field is reported. Each section says what else happens then.

These plugins are skipped with a note: %s.
[Transformers](../moving/from-kong.md#plugins-and-consumers) can close their routes all the same.

**Any plugin that is not on this page closes its routes or consumers**, such as oauth2, openid-connect, hmac-auth, pre-function,
aws-lambda and custom plugins.
`, code(kongNonGuards))
	treatments := map[treatment]string{carried: "converted", harmless: "ignored", reported: "reported", closing: "closes"}
	roles := map[kongRole]string{
		guards: " An unknown field or an invalid value closes the route or consumer.", limits: " An invalid value closes the route or consumer.",
		permits: " With an unknown field or an invalid value no origin is allowed.",
	}
	table := kongTable()
	for _, name := range slices.Sorted(maps.Keys(table)) {
		row, seen := table[name], map[string]bool{}
		fmt.Fprintf(&b, "\n## %s\n\nBecomes [%s](plugins.md#%[2]s).%s\n\n| Fields | Treatment | Passes | Details |\n| --- | --- | --- | --- |\n", name, row.becomes, roles[row.role])
		for _, f := range row.fields {
			fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", code(strings.Fields(f.names)), treatments[f.treatment], strings.Join(f.usual, ", "), f.text)
			for field := range strings.FieldsSeq(f.names) {
				if seen[field] {
					t.Errorf("%s has the field %s twice", name, field)
				}
				seen[field] = true
			}
		}
	}
	if flag.Lookup("rewrite").Value.String() == "true" {
		if err := os.WriteFile(file, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(b.String(), string(page)); diff != "" {
		t.Errorf("run this test with -rewrite (-want +got)\n%s", diff)
	}
}
