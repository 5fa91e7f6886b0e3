package xds

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testmode"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testmode.Tune(m)) }
