package session

import (
	"strconv"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// This file has what must hold for a client of the model at every step.

// checkSynced fails when the client lacks a good resource that has not changed since a revision.
func (c *modelClient) checkSynced(t *rapid.T, revision uint64) {
	for typeURL := range c.started {
		for r := range c.world.history[revision].Set(typeURL, c.view()).All() {
			unwanted := c.named(typeURL) && !c.sess.find(typeURL).subscribes(r.Name)
			if unwanted || typeURL == wire.ManifestType || strings.Contains(string(r.Body), badWord) || c.changedSince(revision, r) {
				continue
			}
			if string(c.held[typeURL][r.Name].GetResource().GetValue()) != string(r.Body) {
				t.Fatalf("%s is synced up to %d, and lacks %s of %s: %s", c.name(), revision, r.Name, typeURL, c.describe())
			}
		}
	}
}

func (t *typeState) subscribes(name string) bool { return t != nil && t.sub.has(name) }

func (c *modelClient) changedSince(revision uint64, r *snapshot.Resource) bool {
	for ; revision <= c.world.rev; revision++ {
		if later, _ := c.world.history[revision].Set(r.TypeURL, c.view()).Get(r.Name); !r.SameContent(later) {
			return true
		}
	}
	return false
}

// checkWhole fails when the client does not hold exactly the manifest's revision.
func (c *modelClient) checkWhole(t *rapid.T, m *discoveryv3.DeltaDiscoveryResponse) {
	var manifest musterv1.Manifest
	if err := m.GetResources()[0].GetResource().UnmarshalTo(&manifest); err != nil {
		t.Fatal(err)
	}
	snap := c.world.history[manifest.GetRevision()]
	for _, typeURL := range c.types() {
		if typeURL != wire.ManifestType && c.started[typeURL] {
			c.checkHolds(t, typeURL, snap)
		}
	}
}

// checkOrder fails when an accepted virtual host refers to a cluster that the
// client does not have, or has without endpoints, or to keys that it was not sent.
func (c *modelClient) checkOrder(t *rapid.T) {
	if c.family == Muster || c.returning {
		return
	}
	for name, res := range c.held[wire.VirtualHostType] {
		c.checkHost(t, name, res.GetResource().GetValue())
	}
	for _, res := range c.held[wire.RouteConfigurationType] {
		rc := &routev3.RouteConfiguration{}
		if err := proto.Unmarshal(res.GetResource().GetValue(), rc); err != nil {
			t.Fatal(err)
		}
		for _, h := range rc.GetVirtualHosts() {
			c.checkCluster(t, h)
			c.checkKeys(t, h)
		}
	}
}

func (c *modelClient) checkHost(t *rapid.T, name string, body []byte) {
	h := &routev3.VirtualHost{}
	if err := proto.Unmarshal(body, h); err != nil {
		t.Fatal(err)
	}
	c.checkCluster(t, h)
	c.checkKeys(t, h)
}

func (c *modelClient) checkKeys(t *rapid.T, h *routev3.VirtualHost) {
	words := strings.Fields(h.GetDomains()[0])
	name, at, needs := strings.Cut(words[len(words)-1], "@")
	if !needs || c.keys == nil {
		return
	}
	rev, err := strconv.ParseUint(at, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	if c.keys[name] < rev {
		t.Fatalf("%s: virtual host %s needs %s of revision %d, and the client was sent that of revision %d", c.name(), h.GetName(), name, rev, c.keys[name])
	}
}

func (c *modelClient) checkCluster(t *rapid.T, h *routev3.VirtualHost) {
	cluster, _, _ := strings.Cut(h.GetDomains()[0], " ")
	if c.held[wire.ClusterType][cluster] == nil {
		t.Fatalf("%s: virtual host %s refers to cluster %s, which the client does not have", c.name(), h.GetName(), cluster)
	}
	warm := c.held[wire.EndpointType][cluster] != nil
	if c.family == Envoy && !warm {
		t.Fatalf("%s: virtual host %s refers to cluster %s, which has no endpoints", c.name(), h.GetName(), cluster)
	}
}
