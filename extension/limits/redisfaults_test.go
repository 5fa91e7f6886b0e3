package limits_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/wire"
)

// fillPool makes a data plane open several connections, by holding its requests in Redis.
func fillPool(t *testing.T, s server, p plane) {
	t.Helper()
	const connections = 5
	must(t, s.admin.Do(t.Context(), "client", "pause", 600_000, "write").Err())
	var all sync.WaitGroup
	for range connections {
		all.Go(func() {
			if got := p.send("pool"); got != http.StatusOK {
				t.Errorf("status %d", got)
			}
		})
	}
	testwait.Until(t, "all requests wait", func() bool {
		return strings.Contains(s.admin.Info(t.Context(), "clients").Val(), fmt.Sprint("blocked_clients:", connections))
	})
	must(t, s.admin.ClientUnpause(t.Context()).Err())
	all.Wait()
}

func TestRedis_ClosedTLSConnectionsCostNoRequest(t *testing.T) {
	t.Parallel()
	ca, err := pki.New("redis")
	must(t, err)
	leaf, err := ca.Leaf("127.0.0.1")
	must(t, err)
	port, err := ports.Free()
	file := filepath.Join(t.TempDir(), "redis.pem")
	must(t, errors.Join(err, os.WriteFile(file, []byte(leaf.CertPEM+leaf.KeyPEM), 0o600)))
	s := start(t, fmt.Sprintf("tls-port %d\ntls-auth-clients no\ntls-cert-file %[2]q\ntls-key-file %[2]q", port, file))
	l := s.limit(wire.PolicyRedis)
	l.Redis.Addresses, l.Redis.TLS = []string{fmt.Sprint("127.0.0.1:", port)}, true
	p := newPlane(t, "g", "limit-count", l)
	fillPool(t, s, p)
	must(t, s.admin.ClientKillByFilter(t.Context(), "type", "normal").Err())
	p.expect("a", 20, 200)
	p.expect("a", 1, 429)
	if stats := s.admin.Info(t.Context(), "clients").Val(); !strings.Contains(stats, "connected_clients:2\r") {
		t.Errorf("want one new connection besides the test's:\n%s", stats)
	}
}

// balancer forwards new connections to its current target.
type balancer struct {
	net.Listener
	target atomic.Pointer[string]
	// epoch rises when the balancer forgets its connections. It closes them when they are next used.
	epoch atomic.Int64
}

func newBalancer(t *testing.T, target string) *balancer {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	b := &balancer{Listener: ln}
	b.target.Store(&target)
	var all sync.WaitGroup
	t.Cleanup(func() { _ = ln.Close(); all.Wait() })
	all.Go(func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() { b.forward(client) })
		}
	})
	return b
}

func (b *balancer) forward(client net.Conn) {
	var responses sync.WaitGroup
	defer responses.Wait()
	defer client.Close()
	epoch := b.epoch.Load()
	upstream, err := net.Dial("tcp", *b.target.Load())
	if err != nil {
		return
	}
	defer upstream.Close()
	responses.Go(func() { _, _ = io.Copy(client, upstream) })
	for buffer := make([]byte, 8192); err == nil; {
		var n int
		if n, err = client.Read(buffer); err != nil || b.epoch.Load() != epoch {
			return
		}
		_, err = upstream.Write(buffer[:n])
	}
}

func TestRedis_BehindOneAddress(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*testing.T, *balancer, server){
		"connections are dropped silently": func(_ *testing.T, b *balancer, _ server) { b.epoch.Add(1) },
		"the master becomes a replica": func(t *testing.T, b *balancer, old server) {
			next := start(t, "")
			b.target.Store(&next.Addr)
			must(t, old.admin.Do(t.Context(), "replicaof", "127.0.0.1", next.Port).Err())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, "")
			b, l := newBalancer(t, s.Addr), s.limit(wire.PolicyRedis)
			l.Redis.Addresses = []string{b.Addr().String()}
			p := newPlane(t, "g", "limit-count", l)
			fillPool(t, s, p)
			fault(t, b, s)
			p.expect("a", 20, 200)
			p.expect("a", 1, 429)
		})
	}
}

func TestRedis_ClusterFollowsATakeover(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	node := func() (server, int) {
		bus, err := ports.Free()
		must(t, err)
		return start(t, fmt.Sprintf("cluster-enabled yes\ncluster-port %d\nmasterauth %s\nrepl-diskless-sync-delay 0", bus, password)), bus
	}
	master, bus := node()
	replica, _ := node()
	must(t, master.admin.ClusterAddSlotsRange(t.Context(), 0, 16383).Err())
	must(t, replica.admin.Do(t.Context(), "cluster", "meet", "127.0.0.1", master.Port, bus).Err())
	id, err := master.admin.Do(t.Context(), "cluster", "myid").Text()
	must(t, err)
	testwait.Until(t, "the nodes meet", func() bool { return replica.admin.ClusterReplicate(t.Context(), id).Err() == nil })
	healthy := func(s server) bool {
		return strings.Contains(s.admin.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
	}
	testwait.Until(t, "the cluster forms", func() bool { return healthy(master) && healthy(replica) })
	l := master.limit(wire.PolicyCluster)
	l.Redis.Addresses = append(l.Redis.Addresses, replica.Addr)
	testwait.Until(t, "the master announces its replica", func() bool {
		_ = master.admin.Incr(t.Context(), "offset").Err() // a replica without data is not announced
		shards := master.admin.ClusterShards(t.Context()).Val()
		return len(shards) == 1 && len(shards[0].Nodes) == 2 && !slices.ContainsFunc(shards[0].Nodes, func(n redis.Node) bool { return n.Health != "online" })
	})
	p := newPlane(t, "g", "limit-count", l)
	p.expect("a", 1, 200)
	master.Close()
	must(t, replica.admin.Do(t.Context(), "cluster", "failover", "takeover").Err())
	testwait.Until(t, "the replica takes writes", func() bool { return replica.admin.Incr(t.Context(), "offset").Err() == nil })
	p.expect("b", 20, 200)
}

func TestRedis_UserWithoutTime(t *testing.T) {
	t.Parallel()
	l := start(t, "user ann on >hers ~muster:* +@read +@write +@scripting +@connection").limit(wire.PolicyRedis)
	l.Redis.Username, l.Redis.Password = "ann", "hers"
	countsExactly(t, l)
	syncs(t, l)
}

func TestRedis_FailureIsReported(t *testing.T) {
	t.Parallel()
	for config, cause := range map[string]string{"": "WRONGPASS", `rename-command auth ""`: "unknown command"} {
		s := start(t, config)
		l := s.limit(wire.PolicyRedis)
		l.Redis.Password, l.Degrade = "canary", true
		p := newPlane(t, "g", "limit-count", l)
		p.expect("a", 1, 200)
		failing := p.host.FailingDependencies()
		if len(failing) != 1 || failing[0].GetAddress() != s.Addr || !strings.Contains(failing[0].GetCause(), cause) || strings.Contains(failing[0].String(), "canary") {
			t.Errorf("failing: %v", failing)
		}
	}
}
