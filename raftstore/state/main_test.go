package state

import (
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testseed"
)

func TestMain(m *testing.M) {
	testseed.SetRapid()
	testmode.Tune(m).Run()
}
