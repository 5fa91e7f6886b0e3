package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/pki"
)

func drainFaults() []fault {
	return []fault{{row: "25", name: "keys change while Envoy drains", weight: 1, run: churnKeys}}
}

const (
	// fewKeys fit into one filter, and manyKeys need shards.
	fewKeys, manyKeys = 5, 200
	// keysPerCommit change together. A commit also drains a filter chain if drainInterval has passed since the last.
	keysPerCommit = 10
	drainInterval = 500 * time.Millisecond
	// busyConnections keep Envoy's only worker busy, which delays the release of what has drained.
	busyConnections = 400
)

// keyChurn is a group whose API keys change all the time, and its Envoy. The shop cannot serve for that: with a drain
// time of one second, requests on open connections rightly fail.
type keyChurn struct {
	*world
	group string
	agent *site
	leaf  *pki.Leaf
	// keys and drains count the API keys and the draining changes so far.
	keys, drains int
}

// churnKeys changes keys while drains end, and lets the keys return right after a restore that took them away.
func churnKeys(ctx context.Context, w *world, _ *rand.Rand) (err error) {
	id := fmt.Sprint("keys-", w.now().Milliseconds())
	k := &keyChurn{world: w, group: id, agent: &site{
		program: program{id: id, log: filepath.Join(w.dir, id+".log"), flags: []string{"--drain-time", "1s"}},
		command: "agent", dir: filepath.Join(w.dir, "caches", id), port: 9100,
	}}
	defer func() {
		k.agent.kill()
		err = errors.Join(k.agent.envoyExit(), err, w.operate(ctx, healLimit, "group", "delete", id, "--force", "--yes"))
		if deaths := k.agent.takeDeaths(); len(deaths) > 0 {
			err = errors.Join(err, &violation{deaths})
		}
	}()
	if err := k.setUp(ctx); err != nil {
		return err
	}
	withFewKeys, _, err := w.backup(ctx, w.members()[0])
	if err != nil {
		return violated("row 25: %v", err)
	}
	if err := k.churn(ctx, w.hold); err != nil {
		return err
	}
	if err := errors.Join(k.agent.envoyExit(), k.servesLastKey(ctx)); err != nil {
		return err
	}
	err = w.undoing(ctx, func() error {
		if err := w.restore(ctx, w.members()[0], withFewKeys); err != nil {
			return err
		}
		k.keys = fewKeys
		if err := k.servesLastKey(ctx); err != nil {
			return err
		}
		return k.churn(ctx, 3*time.Second)
	})
	if err != nil {
		return err
	}
	return k.servesLastKey(ctx)
}

// setUp creates the group with few keys, and starts the agent.
func (k *keyChurn) setUp(ctx context.Context) (err error) {
	ca, err := pki.New("drains")
	if err != nil {
		return err
	}
	if k.leaf, err = ca.Leaf("*.example.com"); err != nil {
		return err
	}
	if err := k.createGroup(ctx, k.group); err != nil {
		return err
	}
	changes := []*musterv1.Change{
		put(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
			Id: "s", Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: int32(k.sites.upstreamPorts[0])}}},
		}}}),
		put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "open", ServiceId: "s", Uris: []string{"/open"}}}}),
		put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{
			Id: "key", ServiceId: "s", Uris: []string{"/key"}, Plugins: map[string]*structpb.Struct{"key-auth": {}},
		}}}),
		k.ssl(0),
	}
	if err := k.write(ctx, k.group, append(changes, k.nextKeys(fewKeys)...)...); err != nil {
		return err
	}
	if k.agent.token, err = k.token(ctx, musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, k.group, k.advertisedAddrs(xdsPort)...); err != nil {
		return err
	}
	if err := k.sites.start(k.agent); err != nil {
		return err
	}
	return k.agent.await(ctx)
}

// churn gives all consumers a key, and then replaces keys up to 25 times a second, while Envoy is busy.
func (k *keyChurn) churn(ctx context.Context, long time.Duration) error {
	if err := k.write(ctx, k.group, append(k.nextKeys(manyKeys), k.ssl(1), k.ssl(2), k.ssl(3))...); err != nil {
		return err
	}
	k.drains = 0
	lasting, cancel := context.WithTimeout(ctx, long)
	var load sync.WaitGroup
	defer load.Wait()
	defer cancel()
	for range busyConnections {
		load.Go(func() { flood(lasting, k.agent.addr(0)) })
	}
	for drained := time.Now(); sleep.For(lasting, 40*time.Millisecond); {
		changes := k.nextKeys(keysPerCommit)
		if time.Since(drained) >= drainInterval {
			changes, drained = append(changes, k.nextDrain()...), time.Now()
		}
		if err := k.write(ctx, k.group, changes...); err != nil {
			return err
		}
	}
	return nil
}

func apiKey(n int) string { return fmt.Sprintf("key-%032d", n) }

// nextKeys gives new keys to the consumers whose keys are the oldest.
func (k *keyChurn) nextKeys(count int) (changes []*musterv1.Change) {
	for range count {
		key := &structpb.Struct{Fields: map[string]*structpb.Value{"key": structpb.NewStringValue(apiKey(k.keys))}}
		changes = append(changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{
			Username: fmt.Sprint("user", k.keys%manyKeys), Plugins: map[string]*structpb.Struct{"key-auth": key},
		}}}))
		k.keys++
	}
	return changes
}

// nextDrain replaces the oldest of three certificates, and every fourth time also changes the settings.
func (k *keyChurn) nextDrain() []*musterv1.Change {
	k.drains++
	changes := []*musterv1.Change{k.ssl(k.drains + 3), remove(musterv1.Kind_KIND_SSL, fmt.Sprint("c", k.drains))}
	if k.drains%4 == 0 {
		changes = append(changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{
			TrustedProxies: &musterv1.TrustedProxies{Addresses: []string{fmt.Sprint("192.0.2.", k.drains%250+1)}},
		}}}))
	}
	return changes
}

func (k *keyChurn) ssl(n int) *musterv1.Change {
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{
		Id: fmt.Sprint("c", n), Snis: []string{fmt.Sprintf("h%d.example.com", n)}, Cert: k.leaf.CertPEM, Key: k.leaf.KeyPEM,
	}}})
}

// servesLastKey waits until Envoy accepts the newest key, and refuses the one that it replaced.
func (k *keyChurn) servesLastKey(ctx context.Context) error {
	return until(ctx, healLimit, "row 25: Envoy has the newest keys", func() error {
		_, accepted := probe{path: "/key", key: apiKey(k.keys - 1), want: http.StatusOK}.send(connecting, k.agent.origin())
		_, refused := probe{path: "/key", key: apiKey(k.keys - 1 - manyKeys), want: http.StatusUnauthorized}.send(connecting, k.agent.origin())
		return errors.Join(accepted, refused)
	})
}

// flood sends requests that match no route until ctx ends. They are pipelined, so that they cost Envoy more than this
// process, which also runs the disks and the WAN. Drains close its connections, so errors mean nothing.
func flood(ctx context.Context, addr string) {
	const request = "GET /none HTTP/1.1\r\nHost: busy\r\n"
	batch := strings.Repeat(request+"\r\n", 200) + request + "Connection: close\r\n\r\n"
	for sleep.For(ctx, 10*time.Millisecond) {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		if err != nil {
			continue
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		_, _ = io.WriteString(conn, batch)
		_, _ = io.Copy(io.Discard, conn)
		stop()
		_ = conn.Close()
	}
}
