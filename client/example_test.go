package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/musterhq/muster/client"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server"
)

// startServer runs a server for an example, as `muster dev` would.
func startServer() (addr string, stop func()) {
	dir, err := os.MkdirTemp("", "example-*")
	if err != nil {
		log.Fatal(err)
	}
	m, err := run(server.Config{ServerID: "example", DataDir: dir, Bootstrap: true, Insecure: true})
	if err != nil {
		log.Fatal(err)
	}
	return m.addr, func() {
		if err := errors.Join(m.stop(), os.RemoveAll(dir)); err != nil {
			log.Fatal(err)
		}
	}
}

// Create a group, review a change, and make exactly that change.
func Example() {
	addr, stop := startServer()
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	c, err := client.Dial(ctx, client.Config{Servers: []string{addr}, APIKey: adminKey})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	_, err = musterv1.NewAdminServiceClient(c).CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "edge", Name: "edge"}})
	if err != nil {
		log.Fatal(err)
	}

	file, problems := resource.DecodeFile("shop.yaml", []byte(`
services:
  - id: shop
    name: shop
    upstream: {nodes: [{host: 10.0.0.1, port: 8080, weight: 1}]}
    routes: [{id: catalog, name: catalog, uris: [/catalog/*]}]`))
	if err := problems.Err(); err != nil {
		log.Fatal(err)
	}
	diff, err := c.Diff(ctx, "edge", file.Resources)
	if err != nil {
		log.Fatal(err)
	}
	for _, change := range diff.Changes {
		fmt.Println(resource.KeyFromProto(change.Key), change.Result)
	}
	done, err := c.Sync(ctx, "edge", file.Resources, client.Options{ExpectedRevision: &diff.Revision, Message: "open the shop"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("revision", done.Revision)
	// Output:
	// service/shop CHANGE_RESULT_CREATED
	// route/catalog CHANGE_RESULT_CREATED
	// revision 1
}

func ExampleError() {
	addr, stop := startServer()
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := client.Dial(ctx, client.Config{Servers: []string{addr}, APIKey: adminKey})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	route := []*musterv1.Resource{{Kind: &musterv1.Resource_Route{
		Route: &musterv1.Route{Id: "orders", Uris: []string{"/orders"}, ServiceId: "shop"},
	}}}
	_, err = c.Apply(ctx, "edge", route, client.Options{})
	if errors.Is(err, client.ErrNotFound) {
		fmt.Println("creating the group")
		_, err = musterv1.NewAdminServiceClient(c).CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "edge", Name: "edge"}})
	}
	if err != nil {
		log.Fatal(err)
	}
	_, err = c.Apply(ctx, "edge", route, client.Options{})
	if e, ok := errors.AsType[*client.Error](err); ok {
		for _, p := range e.Problems {
			fmt.Println(e.Reason, p.Object, p.Path)
		}
	}
	// Output:
	// creating the group
	// INVALID route/orders service_id
}
