package limits_test

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/limits"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/test/e2e/redisserver"
	"github.com/musterhq/muster/wire"
)

func TestMain(m *testing.M) {
	// This goroutine of go-redis sleeps for a second before it sees that its client is closed.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial"))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type server struct {
	*redisserver.Server
	admin *redis.Client
}

const password = "sesame"

func start(t *testing.T, config string, args ...string) server {
	t.Helper()
	s, err := redisserver.Start("requirepass "+password+"\n"+config, args...)
	if errors.Is(err, redisserver.ErrMissing) {
		t.Skip(err)
	}
	must(t, err)
	admin := redis.NewClient(&redis.Options{Addr: s.Addr, Password: password, Protocol: 2})
	t.Cleanup(func() { _ = admin.Close(); s.Close() })
	return server{s, admin}
}

// limit allows each caller 20 requests, whichever the plugin.
func (s server) limit(policy string) wire.Limit {
	return wire.Limit{
		Policy: policy, RejectedCode: 429, Conn: 1, Burst: 19, Rate: 0.0001, NoDelay: true, KeyTTL: 3600,
		Counters: []wire.LimitCounter{{Name: "route/r", By: []string{"http_caller"}, Count: 20, Window: 3600}},
		Redis:    wire.Redis{Addresses: []string{s.Addr}, Password: password, ConnectTimeout: 20_000, ReadTimeout: 20_000},
	}
}

// plane is a data plane with one limit.
type plane struct {
	t    *testing.T
	step extension.Step
	host *extension.Host
}

func newPlane(t *testing.T, group, plugin string, l wire.Limit) plane {
	h := extension.New(extension.Env{Group: group})
	h.Add(limits.Plugins(h)...)
	config, err := json.Marshal(l)
	must(t, errors.Join(err, h.Configure(plugin, "route/r", config)))
	var running sync.WaitGroup
	running.Go(func() { h.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return plane{t, h.Get(plugin, "route/r").(extension.Step), h}
}

// send returns the status of a request, which runs until the test ends.
func (p plane) send(caller string) int {
	r := &extension.Request{Header: http.Header{"Caller": {caller}}}
	p.t.Cleanup(r.Done)
	if resp := p.step.Request(p.t.Context(), r); resp != nil {
		return resp.Status
	}
	return http.StatusOK
}

func (p plane) expect(caller string, times, status int) {
	p.t.Helper()
	for i := range times {
		if got := p.send(caller); got != status {
			p.t.Fatalf("request %d of %s: status %d, want %d", i+1, caller, got, status)
		}
	}
}

// countsExactly sends concurrent requests of several callers to two data planes, for each plugin.
func countsExactly(t *testing.T, l wire.Limit) {
	for _, plugin := range []string{"limit-count", "limit-req", "limit-conn"} {
		t.Run(plugin, func(t *testing.T) {
			planes := []plane{newPlane(t, "g", plugin, l), newPlane(t, "g", plugin, l)}
			var statuses [600]atomic.Int64
			var all sync.WaitGroup
			for i := range 5 * 30 {
				all.Go(func() { statuses[planes[i%2].send(fmt.Sprint("caller-", i%5))].Add(1) })
			}
			all.Wait()
			if passed, refused := statuses[200].Load(), statuses[429].Load(); passed != 100 || refused != 50 {
				t.Errorf("%d passed and %d were refused, want 100 and 50", passed, refused)
			}
			newPlane(t, "another group", plugin, l).expect("caller-0", 1, 200)
		})
	}
}

func TestRedis_CountsInKeysThatExpireAndNameNoCaller(t *testing.T) {
	t.Parallel()
	s := start(t, "user ann on >hers ~muster:* +@all")
	l := s.limit(wire.PolicyRedis)
	l.Redis.Username, l.Redis.Password, l.Redis.Database = "ann", "hers", 3
	countsExactly(t, l)
	db := s.admin.Conn()
	defer db.Close()
	must(t, db.Select(t.Context(), 3).Err())
	keys := db.Keys(t.Context(), "*").Val()
	if len(keys) != 12 { // the requests of limit-conn have ended
		t.Errorf("want six keys each of limit-count and limit-req: %q", keys)
	}
	for _, key := range keys {
		if ttl := db.TTL(t.Context(), key).Val(); ttl <= 0 || strings.Contains(key, "caller") {
			t.Errorf("%s expires in %v", key, ttl)
		}
	}
}

func TestRedis_Cluster(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	var nodes []server
	for i := range 3 {
		bus, err := ports.Free()
		must(t, err)
		s := start(t, fmt.Sprint("cluster-enabled yes\ncluster-port ", bus))
		must(t, s.admin.ClusterAddSlotsRange(t.Context(), i*16384/3, (i+1)*16384/3-1).Err())
		for _, other := range nodes {
			must(t, other.admin.Do(t.Context(), "cluster", "meet", "127.0.0.1", s.Port, bus).Err())
		}
		nodes = append(nodes, s)
	}
	for _, s := range nodes {
		testwait.Until(t, "the cluster forms", func() bool { return strings.Contains(s.admin.ClusterInfo(t.Context()).Val(), "cluster_state:ok") })
	}
	countsExactly(t, nodes[0].limit(wire.PolicyCluster))
	syncs(t, nodes[0].limit(wire.PolicyCluster))
	for i, s := range nodes {
		if s.admin.DBSize(t.Context()).Val() == 0 {
			t.Errorf("node %d has no keys", i)
		}
	}
}

func TestRedis_SentinelFollowsAFailover(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	master := start(t, "repl-diskless-sync-delay 0")
	replica := start(t, fmt.Sprintf("masterauth %s\nreplicaof 127.0.0.1 %d", password, master.Port))
	testwait.Until(t, "the replica follows", func() bool { return strings.Contains(replica.admin.Info(t.Context()).Val(), "master_link_status:up") })
	sentinel := start(t, fmt.Sprintf("sentinel monitor m 127.0.0.1 %d 1\nsentinel auth-pass m %s\nsentinel down-after-milliseconds m 2000\nsentinel failover-timeout m 5000", master.Port, password), "--sentinel")
	l := sentinel.limit(wire.PolicySentinel)
	l.Redis.Master, l.Redis.SentinelPassword = "m", password
	countsExactly(t, l)
	p := newPlane(t, "g", "limit-count", l)
	p.expect("caller-0", 1, 429)
	testwait.Until(t, "the replica has the counters, and the sentinel knows it", func() bool {
		return replica.admin.DBSize(t.Context()).Val() == 12 && strings.Contains(sentinel.admin.Info(t.Context()).Val(), "slaves=1")
	})
	master.Close()
	testwait.Until(t, "the replica counts", func() bool { return p.send("new") == 200 })
	p.expect("caller-0", 1, 429)
}

func TestRedis_TLS(t *testing.T) {
	t.Parallel()
	ca, err := pki.New("redis")
	must(t, err)
	leaf, err := ca.Leaf("127.0.0.1")
	must(t, err)
	port, err := ports.Free()
	file := filepath.Join(t.TempDir(), "redis.pem")
	must(t, errors.Join(err, os.WriteFile(file, []byte(leaf.CertPEM+leaf.KeyPEM), 0o600)))
	s := start(t, fmt.Sprintf("tls-port %d\ntls-auth-clients no\ntls-cert-file %[2]q\ntls-key-file %[2]q", port, file))
	must(t, s.admin.Ping(t.Context()).Err())
	l := s.limit(wire.PolicyRedis)
	l.Redis.Addresses, l.Redis.TLS = []string{fmt.Sprint("127.0.0.1:", port)}, true
	newPlane(t, "g", "limit-count", l).expect("a", 1, 200)
	l.Redis.Verify = true // the machine does not know the authority
	newPlane(t, "g", "limit-count", l).expect("a", 1, 500)
}

func TestRedis_ThatHangsCostsTheTimeout(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	l := s.limit(wire.PolicyRedis)
	l.Redis.ConnectTimeout, l.Redis.ReadTimeout = 100, 100
	strict := newPlane(t, "g", "limit-count", l)
	l.Degrade = true
	must(t, s.admin.Do(t.Context(), "client", "pause", 600_000, "write").Err())
	strict.expect("a", 1, 500)
	newPlane(t, "g", "limit-count", l).expect("a", 1, 200)
	must(t, s.admin.ClientUnpause(t.Context()).Err())
	testwait.Until(t, "it counts again", func() bool { return strict.send("a") == 429 })
}

// syncs checks that one data plane learns what another has counted for itself.
func syncs(t *testing.T, l wire.Limit) {
	l.SyncInterval = 0.1
	newPlane(t, "g", "limit-count", l).expect("batched", 20, 200)
	l.SyncInterval, l.ShowQuota, l.Counters[0].Count = 0, true, 1_000_000
	other, asked := newPlane(t, "g", "limit-count", l), 0
	testwait.Until(t, "all 20 are in Redis", func() bool {
		r, resp := &extension.Request{Header: http.Header{"Caller": {"batched"}}}, &extension.Response{}
		other.step.Request(t.Context(), r)
		r.Respond(resp)
		asked++
		return resp.Header.Get("X-RateLimit-Remaining") == fmt.Sprint(1_000_000-20-asked)
	})
}

func TestRedis_SyncInterval(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	syncs(t, s.limit(wire.PolicyRedis))
	l := s.limit(wire.PolicyRedis)
	l.SyncInterval = 600
	p := newPlane(t, "g", "limit-count", l)
	p.expect("a", 1, 200)
	s.Close() // only the first request asks
	p.expect("a", 19, 200)
	p.expect("a", 1, 429)
}

func TestRedis_NextWindow(t *testing.T) {
	t.Parallel()
	for kind, want := range map[string]int{"fixed": 20, "sliding": 5} {
		s := start(t, "")
		l := s.limit(wire.PolicyRedis)
		l.WindowType = kind
		p := newPlane(t, "g", "limit-count", l)
		p.expect("a", 20, 200)
		// A window and a quarter later.
		must(t, s.admin.HIncrBy(t.Context(), s.admin.RandomKey(t.Context()).Val(), "ends", -4_501_000).Err())
		p.expect("a", want, 200)
		p.expect("a", 1, 429)
	}
}

func TestRedis_ForgetsRequestsThatNeverEnd(t *testing.T) {
	t.Parallel()
	l := start(t, "").limit(wire.PolicyRedis)
	l.KeyTTL = 1
	p := newPlane(t, "g", "limit-conn", l)
	for p.send("a") == 200 {
	}
	testwait.Until(t, "a request passes", func() bool { return p.send("a") == 200 })
}

var timed = flag.Bool("timed", false, "enforce limits on elapsed time; needs an idle machine")

func TestRedis_EndOfARequestDoesNotWait(t *testing.T) {
	t.Parallel()
	s := start(t, "")
	r := &extension.Request{}
	if resp := newPlane(t, "g", "limit-conn", s.limit(wire.PolicyRedis)).step.Request(t.Context(), r); resp != nil {
		t.Fatalf("status %d", resp.Status)
	}
	must(t, s.admin.Do(t.Context(), "client", "pause", 600_000, "write").Err())
	began := time.Now()
	r.Done()
	if took := time.Since(began); *timed && took > 10*time.Second {
		t.Fatalf("it waited %v for Redis", took)
	}
	must(t, s.admin.ClientUnpause(t.Context()).Err())
	testwait.Until(t, "Redis learns of the end", func() bool { return s.admin.DBSize(t.Context()).Val() == 0 })
}

// The nodes of a cluster announce addresses, and both of their ports.
func TestRedis_ClusterWithTLSIsVerifiedByItsSeed(t *testing.T) {
	t.Parallel()
	ca, err := pki.New("redis")
	must(t, err)
	leaf, err := ca.Leaf("localhost")
	must(t, err)
	port, err := ports.Free()
	must(t, err)
	bus, err := ports.Free()
	file := filepath.Join(t.TempDir(), "redis.pem")
	must(t, errors.Join(err, os.WriteFile(file, []byte(leaf.CertPEM+leaf.KeyPEM), 0o600)))
	s := start(t, fmt.Sprintf("tls-port %d\ntls-auth-clients no\ntls-cert-file %[2]q\ntls-key-file %[2]q\ntls-ca-cert-file %[2]q\n"+
		"cluster-enabled yes\ntls-cluster yes\ncluster-port %[3]d\ncluster-announce-ip 127.0.0.1", port, file, bus))
	must(t, s.admin.ClusterAddSlotsRange(t.Context(), 0, 16383).Err())
	testwait.Until(t, "the cluster is up", func() bool { return strings.Contains(s.admin.ClusterInfo(t.Context()).Val(), "cluster_state:ok") })
	l := s.limit(wire.PolicyCluster)
	l.Redis.Addresses, l.Redis.TLS, l.Redis.Verify, l.Redis.CA = []string{fmt.Sprint("localhost:", port)}, true, true, ca.CertPEM
	newPlane(t, "g", "limit-count", l).expect("a", 1, 200)
	l.Redis.Addresses = []string{fmt.Sprint("127.0.0.1:", port)}
	newPlane(t, "g", "limit-count", l).expect("a", 1, 500)
}
