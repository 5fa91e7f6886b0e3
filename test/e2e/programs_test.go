//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/grpcclient"
)

// The programs that the tests run, beside the Envoys.
var (
	muster string
	// The proxyless gRPC clients, and a gRPC server that muster configures.
	clients    []grpcclient.Client
	grpcServer string
)

// builtVariable names the binary of muster for a test that runs again in namespaces.
const builtVariable = "MUSTER_E2E_BUILT"

func buildPrograms(ctx context.Context, dir string) (err error) {
	if len(envoys) == 0 {
		return fmt.Errorf("%s is not set: run these tests by make e2e", envoy.BinariesVariable)
	}
	if muster = os.Getenv(builtVariable); muster != "" {
		return nil
	}
	if muster, err = control.Build(ctx, dir); err != nil {
		return err
	}
	clients, grpcServer, err = grpcclient.Clients(ctx, dir)
	return err
}

// exhaustive says whether generated tests take all their inputs, or a seeded sample.
const exhaustive = true
