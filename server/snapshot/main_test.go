package snapshot

import (
	"testing"

	"github.com/musterhq/muster/internal/testseed"
)

func TestMain(m *testing.M) {
	testseed.SetRapid()
	m.Run()
}
