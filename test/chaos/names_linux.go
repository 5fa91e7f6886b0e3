package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func nameFaults() []fault {
	return []fault{{row: "23", name: "name server replaced", weight: 1, run: replaceNameServer}}
}

const (
	// ordersName is an upstream of the shop that is known by name.
	ordersName = "orders." + trustDomain
	// followLimit is how long a data plane may take to follow a name through a new name server. Envoy reads
	// resolv.conf every 30 s and looks a name up every 5 s, and a lookup that began before may still have to fail.
	followLimit = 50 * time.Second
)

// replaceNameServer gives everybody another name server, as DHCP does, and switches the old one off. Then an upstream's
// name moves. The servers must not notice, and all data planes must follow.
func replaceNameServer(ctx context.Context, w *world, _ *rand.Rand) (err error) {
	const before, after = "127.0.0.1", "127.0.0.2"
	listener, err := net.Listen("tcp", ":0")
	if err != nil {
		return err
	}
	orders := &http.Server{Handler: http.HandlerFunc(echoAddress), ReadHeaderTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() { _ = orders.Serve(listener) }) // until Close
	defer serving.Wait()
	defer orders.Close()

	w.dns.Set(ordersName, before)
	err = w.write(ctx, shop,
		put(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
			Id: "orders", Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: ordersName, Port: int32(listener.Addr().(*net.TCPAddr).Port)}}},
		}}}),
		put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "orders", ServiceId: "orders", Uris: []string{"/orders"}}}}))
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, w.write(ctx, shop, remove(musterv1.Kind_KIND_ROUTE, "orders"), remove(musterv1.Kind_KIND_SERVICE, "orders")))
	}()
	// An earlier replacement may not have reached Envoy yet.
	if err := until(ctx, followLimit, "row 23: the data planes resolve a name", func() error { return w.sites.forwardTo(before) }); err != nil {
		return err
	}
	if err := w.dns.Replace(); err != nil {
		return err
	}
	w.dns.Set(ordersName, after)
	var followErr error
	var following sync.WaitGroup
	following.Go(func() {
		followErr = until(ctx, followLimit, "row 23: the data planes follow the name", func() error { return w.sites.forwardTo(after) })
	})
	err = w.endure(ctx, tolerance{}, nothing)
	following.Wait()
	return errors.Join(err, followErr)
}

// echoAddress responds with the IP address at which a request arrived.
func echoAddress(w http.ResponseWriter, r *http.Request) {
	_, _ = io.WriteString(w, r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String())
}

// forwardTo returns nil if all data planes send /orders to an IP address.
func (s *sites) forwardTo(ip string) error {
	var errs []error
	for _, p := range s.planes {
		got, err := probe{path: "/orders", want: http.StatusOK}.send(connecting, p.origin())
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", p.id, err))
		} else if got != ip {
			errs = append(errs, fmt.Errorf("%s forwards to %s, want %s", p.id, got, ip))
		}
	}
	return errors.Join(errs...)
}
