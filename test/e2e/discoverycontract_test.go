//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testregistry"
	"github.com/musterhq/muster/test/e2e/consul"
)

// TestDiscovery_Contracts is TestRegistryContracts_Fakes with the real servers. Eureka's is in TestDiscovery_Sources.
func TestDiscovery_Contracts(t *testing.T) {
	needConsul(t)
	bare := func(t *testing.T) *discoverySite { return &discoverySite{deployment: &deployment{t: t}} }
	t.Run("consul", func(t *testing.T) {
		s := bare(t)
		s.consul = s.startConsul(consul.DenyByDefault)
		checkConsulContract(t, s.consul.URL, &realConsul{site: s})
	})
	t.Run("consul without a leader", func(t *testing.T) {
		s := bare(t)
		cluster := s.startConsulCluster()
		checkLeaderContract(t, cluster.Servers[0].URL, &realConsul{site: s}, func() func() { return cluster.Isolate(0) })
	})
	t.Run("dns", func(t *testing.T) {
		checkDNSContract(t, func(z testregistry.Zone) string { return bare(t).startDNSWith(dnsmasqOptions(z)).addr })
	})
}

// dnsmasqOptions returns the records of a zone.
func dnsmasqOptions(z testregistry.Zone) (options []string) {
	refuses := false
	for name, records := range z {
		refuses = refuses || slices.Contains(records, "refused")
		for _, record := range records {
			if srv := strings.Fields(record); len(srv) == 4 {
				options = append(options, fmt.Sprintf("--srv-host=%s.test,%s,%s,%s,%s", name, srv[3], srv[2], srv[0], srv[1]))
			} else if record != "refused" {
				options = append(options, fmt.Sprintf("--host-record=%s.test,%s", name, record))
			}
		}
	}
	if !refuses {
		options = append(options, knowsAllNames)
	}
	return options
}

// realConsul is a consulAdmin for the Consul of a site, with one token.
type realConsul struct {
	site     *discoverySite
	hasToken bool
	policies int
}

func (r *realConsul) Set(service string, instances ...testregistry.ConsulInstance) {
	var converted []consul.Instance
	for _, in := range instances {
		converted = append(converted, consul.Instance(in))
	}
	r.site.check(r.site.consul.Set(r.site.t.Context(), service, converted...))
}

func (r *realConsul) Grant(token string, rights testregistry.Rights) {
	type object = map[string]any
	s, rules := r.site, ""
	if rights.Nodes {
		rules = `node_prefix "" {policy = "read"}`
	}
	for _, prefix := range rights.Services {
		rules += fmt.Sprintf(` service_prefix %q {policy = "read"}`, prefix)
	}
	r.policies++
	policy, path := fmt.Sprint("contract-", r.policies), "/v1/acl/token"
	if r.hasToken {
		path += "/" + tokenAccessor(0xc0de)
	}
	s.await("Consul has ACLs", func() error {
		return s.consul.Put(s.t.Context(), "/v1/acl/policy", object{"Name": policy, "Rules": rules})
	})
	s.check(s.consul.Put(s.t.Context(), path, object{"AccessorID": tokenAccessor(0xc0de), "SecretID": token, "Policies": []object{{"Name": policy}}}))
	r.hasToken = true
}

func (r *realConsul) Snapshot() (restore func()) {
	s := r.site
	snapshot, err := s.consul.Snapshot(s.t.Context())
	s.check(err)
	return func() { s.check(s.consul.Restore(s.t.Context(), snapshot)) }
}

func (r *realConsul) Wipe() {
	r.site.check(r.site.consul.Restart(r.site.t.Context()))
	r.hasToken = false
}
