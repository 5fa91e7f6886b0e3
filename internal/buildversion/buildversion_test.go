package buildversion

import (
	"testing"

	"github.com/musterhq/muster/internal/release"
)

func TestShortVersion(t *testing.T) {
	next := release.Current.String() + ".0-dev"
	for module, want := range map[string][2]string{
		"v1.2.3":                             {"v1.2.3", ""},
		"v1.2.3+dirty":                       {"v1.2.3+dirty", ""},
		"v1.3.0-rc.1":                        {"v1.3.0-rc.1", ""},
		"v0.0.0-20261217195330-68ca23620eef": {next + "+68ca236", "68ca23620eef"},
		"v0.0.0-20261217195330-68ca23620eef+dirty":  {next + "+68ca236.dirty", "68ca23620eef"},
		"v1.2.4-0.20261217195330-68ca23620eef":      {next + "+68ca236", "68ca23620eef"},
		"v1.3.0-rc.1.0.20261217195330-68ca23620eef": {next + "+68ca236", "68ca23620eef"},
	} {
		if version, commit := shortVersion(module); version != want[0] || commit != want[1] {
			t.Errorf("%s: %s, %s", module, version, commit)
		}
	}
}
