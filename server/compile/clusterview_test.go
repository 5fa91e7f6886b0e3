package compile

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/probesocket"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// clusterForEnvoy returns the cluster of an upstream with some fields, as compiled and as an Envoy gets it.
func clusterForEnvoy(t *testing.T, fields string) (compiled, viewed *clusterv3.Cluster) {
	t.Helper()
	u := &musterv1.Upstream{}
	if err := protojson.Unmarshal([]byte("{"+fields+"}"), u); err != nil {
		t.Fatal(err)
	}
	resources, problems := clusterOf("c", "", u, time.Second, noTuning)
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	body := resources[slices.IndexFunc(resources, func(r Resource) bool { return r.TypeURL == wire.ClusterType })].Body
	view, _ := ClusterForEnvoy(body)
	compiled, viewed = &clusterv3.Cluster{}, &clusterv3.Cluster{}
	if proto.Unmarshal(body, compiled) != nil || proto.Unmarshal(view, viewed) != nil || viewed.ValidateAll() != nil {
		t.Fatalf("the cluster is invalid: %v", viewed.ValidateAll())
	}
	return compiled, viewed
}

const (
	twoNames  = `"nodes": [{"host": "a.test"}, {"host": "b.test"}]`
	withPorts = `"pass_host": "node", "nodes": [{"host": "a.test", "port": 8443}, {"host": "a.test", "port": 9443}, {"host": "b.test"}]`
)

// Each socket with TLS costs an Envoy a copy of the CAs.
func TestClusterForEnvoy_HasOnlyTheSocketsThatDiffer(t *testing.T) {
	const probed = `, "checks": {"active": {}}`
	for fields, want := range map[string][]string{
		twoNames + probed:                         nil,
		`"scheme": "https", ` + twoNames + probed: nil,
		`"scheme": "https", "pass_host": "rewrite", "upstream_host": "api.test:8443", ` + twoNames + probed: nil,

		`"scheme": "https", "tls": {"verify": false}, ` + twoNames + probed:                    {"probes"},
		`"scheme": "https", "checks": {"active": {"type": "tcp"}}, ` + twoNames:                {"probes"},
		`"scheme": "https", ` + withPorts + probed:                                             {"requests/a.test", "requests"},
		`"scheme": "https", "checks": {"active": {"port": 81}}, ` + withPorts:                  {"probes", "requests/a.test", "requests"},
		`"scheme": "grpcs", "checks": {"active": {"type": "https", "port": 81}}, ` + withPorts: {"probes/a.test", "probes", "requests/a.test", "requests"},
	} {
		compiled, viewed := clusterForEnvoy(t, fields)
		var got []string
		for _, match := range viewed.GetTransportSocketMatches() {
			got = append(got, match.GetName())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the sockets are %q, want %q", fields, got, want)
		}
		if len(compiled.GetTransportSocketMatches()) > 0 || compiled.GetCommonLbConfig().GetLocalityWeightedLbConfig() != nil {
			t.Errorf("%s: the previous release's gateway would refuse %v", fields, compiled)
		}
	}
}

func TestClusterForEnvoy_ProbesSpeakWhatTheirSocketNegotiates(t *testing.T) {
	compiled, viewed := clusterForEnvoy(t, `"scheme": "grpcs", "checks": {"active": {"type": "https", "port": 81}}, `+twoNames)
	codec := func(c *clusterv3.Cluster) string {
		return c.GetHealthChecks()[0].GetHttpHealthCheck().GetCodecClientType().String()
	}
	if codec(compiled) != "HTTP2" || codec(viewed) != "HTTP1" {
		t.Errorf("probes use %s behind the previous release, and %s now", codec(compiled), codec(viewed))
	}
}

func TestProbes_AcceptAnyNameWhereTheHostOfRequestsDecides(t *testing.T) {
	const probed = `"tls": {"verify": true}, "nodes": [{"host": "10.0.0.1"}], "checks": {"active": {"type": "https", "host": "health.test"}}`
	for scheme, want := range map[string]int{"https": 0, "http": 1} {
		_, viewed := clusterForEnvoy(t, `"scheme": "`+scheme+`", `+probed)
		context := &tlsv3.UpstreamTlsContext{}
		err := probesocket.Of(viewed).GetTypedConfig().UnmarshalTo(context)
		if names := context.GetCommonTlsContext().GetValidationContext().GetMatchTypedSubjectAltNames(); err != nil || len(names) != want {
			t.Errorf("%s: probes demand the names %v, %v", scheme, names, err)
		}
	}
}

func TestClusterOf_LimitsTheNamesThatNeedASocket(t *testing.T) {
	for _, c := range []struct {
		names   int
		port    int32
		refused bool
	}{{maxNamedSockets, 8443, false}, {maxNamedSockets + 1, 8443, true}, {maxNamedSockets + 1, 443, false}} {
		u := &musterv1.Upstream{Scheme: "https", PassHost: "node"}
		for i := range c.names {
			u.Nodes = append(u.Nodes, &musterv1.Node{Host: fmt.Sprint("n", i, ".test"), Port: c.port})
		}
		if _, problems := clusterOf("c", "", u, time.Second, noTuning); (len(problems) > 0) != c.refused {
			t.Errorf("%+v: the problems are %v", c, problems)
		}
	}
}

func TestClusterForEnvoy_WeighsNamedNodes(t *testing.T) {
	for fields, want := range map[string]bool{
		twoNames: true,
		`"type": "chash", "key": "uri", ` + twoNames: true,
		`"nodes": [{"host": "a.test"}]`:              false,
		`"type": "least_conn", ` + twoNames:          false,

		`"type": "least_conn", "nodes": [{"host": "a.test", "weight": 9}, {"host": "b.test"}]`:                 true,
		`"type": "least_conn", "nodes": [{"host": "a.test", "weight": 9}, {"host": "b.test", "priority": -1}]`: false,
	} {
		if _, viewed := clusterForEnvoy(t, fields); (viewed.GetCommonLbConfig().GetLocalityWeightedLbConfig() != nil) != want {
			t.Errorf("%s: locality weighting is %t", fields, !want)
		}
	}
}

func TestRootsFrom_ChangesEverySocket(t *testing.T) {
	_, viewed := clusterForEnvoy(t, `"scheme": "grpcs", "checks": {"active": {"type": "https", "port": 81}}, `+withPorts)
	body, err := RootsFrom(marshal(viewed), "/other.pem")
	if err != nil || bytes.Contains(body, []byte(SystemRoots)) || bytes.Count(body, []byte("/other.pem")) != 5 {
		t.Errorf("got %q, %v", body, err)
	}
}
