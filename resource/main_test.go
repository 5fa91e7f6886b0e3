package resource_test

import (
	"flag"
	"testing"

	"github.com/musterhq/muster/internal/testseed"
)

var timed = flag.Bool("timed", false, "enforce limits on elapsed time; needs an idle machine")

func TestMain(m *testing.M) {
	testseed.SetRapid()
	m.Run()
}
