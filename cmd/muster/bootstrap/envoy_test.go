package bootstrap

import (
	"encoding/json"
	"testing"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/wire"
)

func read(t *testing.T, e Envoy) *bootstrapv3.Bootstrap {
	t.Helper()
	out, err := e.YAML()
	if err != nil {
		t.Fatal(err)
	}
	var tree any
	if err := yaml.Unmarshal(out, &tree); err != nil {
		t.Fatalf("%v in\n%s", err, out)
	}
	raw, err := json.Marshal(tree)
	if err != nil {
		t.Fatal(err)
	}
	var b bootstrapv3.Bootstrap
	if err := protojson.Unmarshal(raw, &b); err != nil {
		t.Fatalf("%v in\n%s", err, out)
	}
	if err := b.ValidateAll(); err != nil {
		t.Errorf("Envoy's own rules: %v", err)
	}
	return &b
}

func TestTheBootstrapIsWhatItsMessageSays(t *testing.T) {
	b := read(t, Envoy{Group: "edge", NodeID: "e1", Servers: []string{"127.0.0.1:7943"}, AdminPort: 9901})
	if b.GetNode().GetId() != "e1" || b.GetNode().GetCluster() != "edge" {
		t.Errorf("node %v", b.GetNode())
	}
	if g := b.GetNode().GetMetadata().GetFields()[wire.MetadataGroup].GetStringValue(); g != "edge" {
		t.Errorf("metadata names group %q", g)
	}
	if b.GetNode().GetMetadata().GetFields()[wire.MetadataListen] != nil {
		t.Error("listen options although none were given")
	}
	if got := b.GetDynamicResources().GetAdsConfig().GetApiType(); got != corev3.ApiConfigSource_DELTA_GRPC {
		t.Errorf("api type %v", got)
	}
	if a := b.GetAdmin().GetAddress().GetSocketAddress(); a.GetAddress() != "127.0.0.1" || a.GetPortValue() != 9901 {
		t.Errorf("admin on %v: it must be on loopback", a)
	}
	if own := len(b.GetStaticResources().GetClusters()); own != 3 {
		t.Errorf("%d clusters, want those of the servers, the admin interface and the internal listener", own)
	}
}

// Without eviction, Envoy keeps a histogram for each route from its first rollout on.
func TestEnvoy_EvictsTheHistogramsOfRollouts(t *testing.T) {
	b := read(t, Envoy{Group: "g", NodeID: "n", Servers: []string{"127.0.0.1:7943"}})
	if b.GetStatsEvictionInterval().AsDuration() <= 0 {
		t.Error("no eviction interval")
	}
}

func TestListenOptionsTravelInTheNodesMetadata(t *testing.T) {
	b := read(t, Envoy{Group: "g", NodeID: "n", Servers: []string{"[::1]:7943"}, ListenAddress: "127.0.0.1", HTTPPort: 1, HTTPSPort: 2, SotW: true})
	listen := b.GetNode().GetMetadata().GetFields()[wire.MetadataListen].GetStructValue().GetFields()
	if listen["address"].GetStringValue() != "127.0.0.1" || listen["http_port"].GetNumberValue() != 1 || listen["https_port"].GetNumberValue() != 2 {
		t.Errorf("listen options %v", listen)
	}
	if got := b.GetDynamicResources().GetAdsConfig().GetApiType(); got != corev3.ApiConfigSource_GRPC {
		t.Errorf("state of the world has api type %v", got)
	}
}

// Without ADS each type is asked for by itself, of one server as long as it is there.
func TestAnEnvoyWithoutADSTellsTheServerWhereItAsks(t *testing.T) {
	b := read(t, Envoy{Group: "g", NodeID: "n", Servers: []string{"127.0.0.1:1", "127.0.0.1:2"}, PerType: true})
	if name := b.GetNode().GetMetadata().GetFields()[wire.MetadataCluster].GetStringValue(); name != xdsCluster {
		t.Errorf("the metadata names the cluster %q", name)
	}
	d := b.GetDynamicResources()
	if d.GetAdsConfig() != nil {
		t.Error("there is ADS")
	}
	for name, source := range map[string]*corev3.ConfigSource{"clusters": d.GetCdsConfig(), "listeners": d.GetLdsConfig()} {
		if got := source.GetApiConfigSource().GetApiType(); got != corev3.ApiConfigSource_DELTA_GRPC {
			t.Errorf("%s come by %v", name, got)
		}
	}
	servers := b.GetStaticResources().GetClusters()[0]
	ends := servers.GetLoadAssignment().GetEndpoints()
	if len(ends) != 2 || ends[0].GetPriority() != 0 || ends[1].GetPriority() != 1 || len(servers.GetHealthChecks()) != 1 {
		t.Errorf("the servers are not one behind the other: %v", servers)
	}
}

func TestEnvoyAcceptsOnlyAServerOfTheNameItDialled(t *testing.T) {
	b := read(t, Envoy{
		Group: "g", NodeID: "n", Servers: []string{"a.example.com:7943", "10.0.0.1:7943", "[2001:DB8:0::1]:7943"},
		TLS: &TLS{CAFile: "ca.pem", CertFile: "dp.pem", KeyFile: "dp.key"},
	})
	socket := b.GetStaticResources().GetClusters()[0].GetTransportSocket()
	context, err := socket.GetTypedConfig().UnmarshalNew()
	if err != nil {
		t.Fatal(err)
	}
	raw, err := protojson.Marshal(context)
	if err != nil {
		t.Fatal(err)
	}
	var got struct {
		CommonTLSContext struct {
			ValidationContext struct {
				MatchTypedSubjectAltNames []struct {
					SanType string
					Matcher struct{ Exact string }
				}
			}
		}
	}
	if err := json.Unmarshal(raw, &got); err != nil {
		t.Fatal(err)
	}
	names := got.CommonTLSContext.ValidationContext.MatchTypedSubjectAltNames
	if len(names) != 3 || names[2].Matcher.Exact != "2001:db8::1" || names[0].SanType != "DNS" || names[0].Matcher.Exact != "a.example.com" || names[1].SanType != "IP_ADDRESS" || names[1].Matcher.Exact != "10.0.0.1" {
		t.Errorf("names %+v in %s", names, raw)
	}
}

func TestWhatIsMissingIsRefused(t *testing.T) {
	ok := Envoy{Group: "g", NodeID: "n", Servers: []string{"a:1"}}
	for name, e := range map[string]Envoy{
		"no group":     {NodeID: ok.NodeID, Servers: ok.Servers},
		"no node id":   {Group: ok.Group, Servers: ok.Servers},
		"no server":    {Group: ok.Group, NodeID: ok.NodeID},
		"no port":      {Group: ok.Group, NodeID: ok.NodeID, Servers: []string{"a"}},
		"port 0":       {Group: ok.Group, NodeID: ok.NodeID, Servers: []string{"a:0"}},
		"no host":      {Group: ok.Group, NodeID: ok.NodeID, Servers: []string{":1"}},
		"half a TLS":   {Group: ok.Group, NodeID: ok.NodeID, Servers: ok.Servers, TLS: &TLS{CAFile: "ca.pem"}},
		"port too big": {Group: ok.Group, NodeID: ok.NodeID, Servers: []string{"a:65536"}},
	} {
		if out, err := e.YAML(); err == nil {
			t.Errorf("%s: accepted as\n%s", name, out)
		}
	}
	if _, err := ok.YAML(); err != nil {
		t.Errorf("the complete one: %v", err)
	}
}

func TestEnvoy_UnixSockets(t *testing.T) {
	e := Envoy{Group: "edge", NodeID: "e1", Servers: []string{"unix:/run/xds.sock"}, AdminPort: 9901, AdminSocket: "/run/admin.sock"}
	b := read(t, e)
	if pipe := b.GetAdmin().GetAddress().GetPipe(); pipe.GetPath() != e.AdminSocket || pipe.GetMode() != 0o600 {
		t.Errorf("admin on %v", b.GetAdmin().GetAddress())
	}
	clusters := b.GetStaticResources().GetClusters()
	if len(clusters) != 2 || clusters[1].GetName() != wire.InternalTLSCluster {
		t.Fatalf("%d clusters: none may lead to the admin interface", len(clusters))
	}
	if got := clusters[0].GetLoadAssignment().GetEndpoints()[0].GetLbEndpoints()[0].GetEndpoint().GetAddress(); got.GetPipe().GetPath() != "/run/xds.sock" {
		t.Errorf("xDS server at %v", got)
	}
	e.Servers = append(e.Servers, "a.example.com:7943")
	if _, err := e.YAML(); err == nil {
		t.Error("a socket is accepted together with a host")
	}
}

func TestTTLGuard_OnlyOwnClustersPassTheAdminPort(t *testing.T) {
	b := read(t, Envoy{Group: "edge", NodeID: "e1", Servers: []string{"127.0.0.1:7943"}, AdminPort: 9901, TTLGuard: true})
	option := func(options []*corev3.SocketOption, name int64) int64 {
		t.Helper()
		if len(options) != 1 || options[0].GetLevel() != 0 || options[0].GetName() != name {
			t.Fatalf("want only the IP option %d: %v", name, options)
		}
		return options[0].GetIntValue()
	}
	least := option(b.GetAdmin().GetSocketOptions(), ipMinTTL)
	if ttl := option(b.GetClusterManager().GetUpstreamBindConfig().GetSocketOptions(), ipTTL); ttl >= least {
		t.Errorf("upstreams get TTL %d, and the admin port accepts %d", ttl, least)
	}
	for _, c := range b.GetStaticResources().GetClusters() {
		if c.GetName() != wire.InternalTLSCluster && option(c.GetUpstreamBindConfig().GetSocketOptions(), ipTTL) < least {
			t.Errorf("cluster %s cannot reach a guarded port", c.GetName())
		}
	}
}
