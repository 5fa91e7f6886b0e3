package convert_test

import (
	"testing"

	"github.com/musterhq/muster/internal/testmode"
)

func TestMain(m *testing.M) { testmode.Tune(m).Run() }
