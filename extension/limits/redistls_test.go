//go:build e2e

package limits_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/test/e2e/redisserver"
	"github.com/musterhq/muster/wire"
)

// tlsSite starts servers that announce 127.0.0.1, and whose certificate is valid only for localhost.
type tlsSite struct {
	t          *testing.T
	plainPorts bool
	ca, config string
	trust      *tls.Config
}

// eachLayout runs a test with servers that have only a TLS port, and with servers that also have a plain one.
func eachLayout(t *testing.T, test func(*testing.T, tlsSite)) {
	t.Helper()
	for name, plainPorts := range map[string]bool{"only TLS ports": false, "also plain ports": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ca, err := pki.New("redis")
			must(t, err)
			leaf, err := ca.Leaf("localhost")
			must(t, err)
			file, caFile := filepath.Join(t.TempDir(), "redis.pem"), filepath.Join(t.TempDir(), "ca.pem")
			must(t, errors.Join(os.WriteFile(file, []byte(leaf.CertPEM+leaf.KeyPEM), 0o600), os.WriteFile(caFile, []byte(ca.CertPEM), 0o600)))
			site := tlsSite{t: t, plainPorts: plainPorts, ca: ca.CertPEM, trust: outbound.Trust{Verify: true, CA: ca.CertPEM}.Config()}
			site.trust.ServerName = "localhost"
			site.config = fmt.Sprintf("requirepass %s\ntls-auth-clients no\ntls-replication yes\ntls-cert-file %[2]q\ntls-key-file %[2]q\ntls-ca-cert-file %[3]q\n", password, file, caFile)
			test(t, site)
		})
	}
}

func (s tlsSite) freePort() int {
	port, err := ports.Free()
	must(s.t, err)
	return port
}

func (s tlsSite) start(config string, args ...string) server {
	s.t.Helper()
	if s.plainPorts {
		config += fmt.Sprint("\nport ", s.freePort())
	}
	started, err := redisserver.StartTLS(s.config+config, args...)
	must(s.t, err)
	admin := redis.NewClient(&redis.Options{Addr: started.Addr, Password: password, Protocol: 2, TLSConfig: s.trust})
	s.t.Cleanup(func() { _ = admin.Close(); started.Close() })
	return server{started, admin}
}

// limit verifies certificates, and has one seed, by its name.
func (s tlsSite) limit(policy string, seed server) wire.Limit {
	l := seed.limit(policy)
	l.Redis.Addresses, l.Redis.TLS, l.Redis.Verify, l.Redis.CA = []string{fmt.Sprint("localhost:", seed.Port)}, true, true, s.ca
	return l
}

// refusesOtherCertificates expects failures with another CA, and with a seed for which the certificate is not valid.
func refusesOtherCertificates(t *testing.T, l wire.Limit) {
	t.Helper()
	other, err := pki.New("other")
	must(t, err)
	otherCA, otherName := l, l
	otherCA.Redis.CA = other.CertPEM
	otherName.Redis.Addresses = []string{strings.Replace(l.Redis.Addresses[0], "localhost", "127.0.0.1", 1)}
	for _, l := range []wire.Limit{otherCA, otherName} {
		p := newPlane(t, "g", "limit-count", l)
		p.expect("stranger", 1, 500)
		if failing := fmt.Sprint(p.host.FailingDependencies()); !strings.Contains(failing, "certificate") {
			t.Errorf("the status lacks the cause: %s", failing)
		}
	}
}

func (s server) says(t *testing.T, text string) bool {
	t.Helper()
	return strings.Contains(s.admin.Info(t.Context()).Val()+s.admin.ClusterInfo(t.Context()).Val(), text)
}

const replicating = "masterauth " + password + "\nrepl-diskless-sync-delay 0\n"

// cluster starts three masters, and a replica of the last one.
func (s tlsSite) cluster() []server {
	t := s.t
	var nodes []server
	for i := range 4 {
		bus := s.freePort()
		node := s.start(fmt.Sprintf("%scluster-enabled yes\ntls-cluster yes\ncluster-port %d\ncluster-replica-validity-factor 0\n"+
			"user ann on >hers ~muster:* +@read +@write +@scripting +@connection +time +cluster|slots", replicating, bus))
		if i < 3 {
			must(t, node.admin.ClusterAddSlotsRange(t.Context(), i*16384/3, (i+1)*16384/3-1).Err())
		}
		for _, other := range nodes {
			must(t, other.admin.Do(t.Context(), "cluster", "meet", "127.0.0.1", node.Port, bus).Err())
		}
		nodes = append(nodes, node)
	}
	id, err := nodes[2].admin.Do(t.Context(), "cluster", "myid").Text()
	must(t, err)
	testwait.Until(t, "the replica knows its master", func() bool { return nodes[3].admin.ClusterReplicate(t.Context(), id).Err() == nil })
	for _, node := range nodes {
		testwait.Until(t, "the cluster forms", func() bool {
			return node.says(t, "cluster_state:ok") && strings.Contains(node.admin.ClusterNodes(t.Context()).Val(), "slave "+id)
		})
	}
	return nodes
}

func TestRedisTLS_Cluster(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, site tlsSite) {
		nodes := site.cluster()
		seed, master, replica := nodes[0], nodes[2], nodes[3]
		l := site.limit(wire.PolicyCluster, seed)
		refusesOtherCertificates(t, l)
		countsExactly(t, l)

		// The manual's user may not run CLUSTER SHARDS, so its client finds the ports with CLUSTER SLOTS.
		restricted := l
		restricted.Redis.Username, restricted.Redis.Password = "ann", "hers"
		planes := []plane{newPlane(t, "g", "limit-count", l), newPlane(t, "g", "limit-count", restricted)}
		const callers = 20
		for i := range callers {
			for _, p := range planes {
				p.expect(fmt.Sprint("early-", i), 10, 200)
			}
		}
		for i, node := range nodes[:3] {
			if keys, moved := node.admin.DBSize(t.Context()).Val(), node.says(t, "errorstat_MOVED"); keys == 0 || moved {
				t.Errorf("master %d has %d keys; it redirected commands: %t", i, keys, moved)
			}
		}

		waitForReplica(t, master, replica)
		master.Close()
		for _, node := range []server{seed, nodes[1], replica} {
			must(t, node.admin.ConfigSet(t.Context(), "cluster-node-timeout", "3000").Err())
		}
		testwait.Until(t, "the replica is elected", func() bool { return replica.says(t, "role:master") })
		for _, p := range planes {
			for i := range callers {
				testwait.Until(t, "the counter is back", func() bool {
					status := p.send(fmt.Sprint("early-", i))
					if status == 200 {
						t.Fatalf("caller %d passed beyond its limit", i)
					}
					return status == 429
				})
			}
		}
	})
}

// waitForReplica returns when the replica has all that the master has written so far.
func waitForReplica(t *testing.T, master, replica server) {
	t.Helper()
	offset := func(s server) (n int64) {
		_, _ = fmt.Sscan(s.admin.InfoMap(t.Context(), "replication").Item("Replication", "master_repl_offset"), &n)
		return n
	}
	testwait.Until(t, "the replica follows", func() bool { return replica.says(t, "master_link_status:up") })
	written := offset(master)
	testwait.Until(t, "the replica has the counters", func() bool { return offset(replica) >= written })
}

func TestRedisTLS_Sentinel(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, site tlsSite) {
		master := site.start(replicating)
		replica := site.start(fmt.Sprint(replicating, "replicaof 127.0.0.1 ", master.Port))
		waitForReplica(t, master, replica)
		sentinel := site.start(fmt.Sprintf("sentinel monitor m 127.0.0.1 %d 1\nsentinel auth-pass m %s\nsentinel failover-timeout m 5000", master.Port, password), "--sentinel")
		l := site.limit(wire.PolicySentinel, sentinel)
		l.Redis.Master, l.Redis.SentinelPassword = "m", password
		refusesOtherCertificates(t, l)
		countsExactly(t, l)
		p := newPlane(t, "g", "limit-count", l)
		p.expect("caller-0", 1, 429)

		waitForReplica(t, master, replica)
		testwait.Until(t, "the sentinel knows the replica", func() bool { return sentinel.says(t, "slaves=1") })
		master.Close()
		must(t, sentinel.admin.Do(t.Context(), "sentinel", "set", "m", "down-after-milliseconds", 2000).Err())
		testwait.Until(t, "the replica counts", func() bool { return p.send("new") == 200 })
		p.expect("caller-0", 1, 429)
	})
}
