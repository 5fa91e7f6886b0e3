// Command api adds a route to the group default and waits until the gateways serve it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/musterhq/muster/client"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	c, err := client.Dial(ctx, client.Config{Servers: []string{os.Getenv("MUSTER_ADDR")}, APIKey: os.Getenv("MUSTER_API_KEY")})
	if err != nil {
		return err
	}
	defer c.Close()
	route := &musterv1.Route{Id: "go", Uris: []string{"/go"}, Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 8080}}}}
	commit, err := c.Apply(ctx, "default", []*musterv1.Resource{{Kind: &musterv1.Resource_Route{Route: route}}}, client.Options{})
	if err != nil {
		return err
	}
	status, err := c.Wait(ctx, &musterv1.WaitRequest{Group: "default", Revision: commit.GetRevision()}, nil)
	if err != nil {
		return err
	}
	fmt.Printf("acknowledged by %d of %d\n", status.GetAcked(), status.GetConnected())
	return nil
}
