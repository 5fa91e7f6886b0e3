package e2e

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/pki"
)

// What every test shares.
var (
	envoys    []envoy.Binary // those that MUSTER_E2E_ENVOYS names
	oldEnvoys []envoy.Binary // the one that MUSTER_E2E_OLD_ENVOY names, if any
	authority *pki.Authority
)

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	fail := func(err error) int {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	var err error
	if envoys, err = envoy.Binaries(); err != nil {
		return fail(err)
	}
	if oldEnvoys, err = envoy.OldBinaries(); err != nil {
		return fail(err)
	}
	if authority, err = pki.New("muster e2e"); err != nil {
		return fail(err)
	}
	dir, err := os.MkdirTemp("", "muster-e2e-")
	if err != nil {
		return fail(err)
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	if err := buildPrograms(ctx, dir); err != nil {
		return fail(err)
	}
	return testmode.Tune(m).Run()
}
