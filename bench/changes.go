package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// follower counts the bytes that are sent to one data plane, and knows which version it has.
type follower struct {
	xds.NopObserver
	mu     sync.Mutex
	bytes  int
	nacks  []string
	synced chan wire.Version // holds the newest
}

func (f *follower) Sent(_ *xds.Stream, e xds.Sent) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bytes += e.Bytes
}

func (f *follower) Nacked(_ *xds.Stream, e xds.Nacked) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nacks = append(f.nacks, e.Detail)
}

func (f *follower) Synced(_ *xds.Stream, v wire.Version) {
	f.mu.Lock()
	defer f.mu.Unlock()
	select {
	case <-f.synced:
	default:
	}
	f.synced <- v
}

// wait returns when the data plane has a revision, with the bytes sent so far.
func (f *follower) wait(revision uint64) (int, error) {
	late := time.After(2 * time.Minute)
	for {
		select {
		case v := <-f.synced:
			if v.Revision < revision {
				continue
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			if len(f.nacks) > 0 {
				return 0, fmt.Errorf("Envoy refused: %s", f.nacks[0])
			}
			return f.bytes, nil
		case <-late:
			return 0, fmt.Errorf("Envoy does not have revision %d", revision)
		}
	}
}

// certificates makes self-signed certificates that share a key.
type certificates struct {
	key    *ecdsa.PrivateKey
	keyPEM string
	serial int64
}

func newCertificates() (*certificates, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return &certificates{key: key, keyPEM: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))}, nil
}

// change puts the i-th certificate, made anew.
func (c *certificates) change(i int) (*musterv1.Change, error) {
	c.serial++
	name := fmt.Sprintf("c%d.example.com", i)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(c.serial), DNSNames: []string{name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 1, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &c.key.PublicKey, c.key)
	if err != nil {
		return nil, err
	}
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{
		Id: fmt.Sprint("c", i), Snis: []string{name}, Key: c.keyPEM,
		Cert: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
	}}}), nil
}

func put(r *musterv1.Resource) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
}

func remove(kind musterv1.Kind, id string) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: kind, Id: id}}}
}

func config(values map[string]any) *structpb.Struct {
	s, err := structpb.NewStruct(values)
	if err != nil {
		panic(err) // the values stand in this file
	}
	return s
}

func keyed(i int, key string) *musterv1.Change {
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{
		Username: fmt.Sprint("u", i), Plugins: map[string]*structpb.Struct{"key-auth": config(map[string]any{"key": key})},
	}}})
}

// changeKinds are the changes of B18, of a group with so many services, consumers and
// certificates. i counts the changes of the kind.
func changeKinds(services, consumers, certs int, c *certificates) []changeKind {
	route := func(i int, plugin string, values map[string]any) []*musterv1.Change {
		r := serviceChanges(i, 8080, true)[1]
		if plugin != "" {
			r.GetPut().GetRoute().Plugins = map[string]*structpb.Struct{plugin: config(values)}
		}
		return []*musterv1.Change{r}
	}
	one := func(c *musterv1.Change) []*musterv1.Change { return []*musterv1.Change{c} }
	cert := func(i int) []*musterv1.Change {
		change, err := c.change(i)
		if err != nil {
			panic(err) // the key is in order
		}
		return one(change)
	}
	return []changeKind{
		{"Change an upstream node", func(i int) []*musterv1.Change { return serviceChanges(i, 9090, true)[:1] }},
		{"Add a plugin to a route", func(i int) []*musterv1.Change {
			return route(i, "response-rewrite", map[string]any{"headers": map[string]any{"set": map[string]any{"x-a": "1"}}})
		}},
		{"Add a rate limit to a route", func(i int) []*musterv1.Change {
			return route(i, "limit-count", map[string]any{"count": 1000, "time_window": 60})
		}},
		{"Change a rate limit", func(i int) []*musterv1.Change {
			return route(i, "limit-count", map[string]any{"count": 2000, "time_window": 60})
		}},
		{"Add a service and its route", func(i int) []*musterv1.Change { return serviceChanges(services+i, 8080, true) }},
		{"Delete a service and its route", func(i int) []*musterv1.Change {
			return []*musterv1.Change{remove(musterv1.Kind_KIND_ROUTE, serviceID(services+i)), remove(musterv1.Kind_KIND_SERVICE, serviceID(services+i))}
		}},
		{"Add a consumer", func(i int) []*musterv1.Change { return one(keyed(consumers+i, fmt.Sprint("key-", consumers+i))) }},
		{"Change a consumer's key", func(i int) []*musterv1.Change { return one(keyed(i, fmt.Sprint("other-key-", i))) }},
		{"Renew a certificate", cert},
		{"Add a certificate", func(i int) []*musterv1.Change { return cert(certs + i) }},
		{"Change a global rule", func(i int) []*musterv1.Change {
			return one(put(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: "r", Plugins: map[string]*structpb.Struct{
				"response-rewrite": config(map[string]any{"headers": map[string]any{"set": map[string]any{"x-b": fmt.Sprint(i)}}}),
			}}}}))
		}},
	}
}

type changeKind struct {
	name   string
	change func(i int) []*musterv1.Change
}

// changes is B18: what one change of each kind costs an Envoy of a large group.
func (r *runner) changes(ctx context.Context) error {
	if r.envoy == "" {
		fmt.Fprintln(os.Stderr, "B18 is left out: -envoy names no Envoy")
		return nil
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	services, consumers, certs := r.size(5000, 200), r.size(10000, 200), r.size(500, 40)
	g, err := deniedGroup(services)
	if err != nil {
		return err
	}
	source, err := newCertificates()
	if err != nil {
		return err
	}
	var first []*musterv1.Change
	for i := range consumers {
		first = append(first, keyed(i, fmt.Sprint("key-", i)))
	}
	for i := range certs {
		c, err := source.change(i)
		if err != nil {
			return err
		}
		first = append(first, c)
	}
	if err := g.commit(first...); err != nil {
		return err
	}
	f := &follower{synced: make(chan wire.Version, 1)}
	gw, err := startGateway(ctx, r.envoy, dir, g, services, f)
	if err != nil {
		return err
	}
	defer gw.stop()
	const repeats = 30
	// Envoy asks for a service's routes with the first request to it.
	for i := range repeats {
		if err := gw.answers(i); err != nil {
			return err
		}
	}
	sent, err := f.wait(g.snap.Version().Revision)
	if err != nil {
		return err
	}
	for _, kind := range changeKinds(services, consumers, certs, source) {
		before, err := cpuOf(gw.cmd.Process.Pid)
		if err != nil {
			return err
		}
		var bytes []float64
		for i := range repeats {
			if err := g.commit(kind.change(i)...); err != nil {
				return err
			}
			gw.hub.Publish(g.snap)
			now, err := f.wait(g.snap.Version().Revision)
			if err != nil {
				return fmt.Errorf("%s: %w", kind.name, err)
			}
			bytes = append(bytes, float64(now-sent))
			sent = now
		}
		after, err := cpuOf(gw.cmd.Process.Pid)
		if err != nil {
			return err
		}
		r.report.set("B18", kind.name, "Bytes sent", "B", bytes)
		r.report.set("B18", kind.name, "Envoy CPU", "ms", []float64{(after - before) / repeats * 1e3})
	}
	return nil
}
