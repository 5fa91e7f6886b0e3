// Command muster is a control plane for fleets of API gateways, and its command line.
//
// Some appliances have a certificate with a negative serial number, which Envoy and nginx accept too (RFC 5280, 4.1.2.2).
//
//go:debug x509negativeserial=1
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/internal/endpoints"
	"github.com/musterhq/muster/internal/names"
)

func main() {
	endpoints.ResolveProxies(new(names.Resolver))
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process at once
	os.Exit(cli.Run(ctx, os.Args[1:], cli.OSEnv()))
}
