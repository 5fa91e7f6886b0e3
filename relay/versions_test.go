package relay

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// firstNames returns the names in the first response to a subscription to all resources of a type.
func firstNames(t *testing.T, addr string, node *corev3.Node, typeURL string) (names []string, _ error) {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Send(&discoveryv3.DeltaDiscoveryRequest{Node: node, TypeUrl: typeURL, ResourceNamesSubscribe: []string{"*"}}) // Recv says why it failed
	resp, err := stream.Recv()
	for _, r := range resp.GetResources() {
		names = append(names, r.GetName())
	}
	return names, err
}

// serverAndRelay returns the xDS addresses of a server and its relay, once both serve a revision of group g.
func serverAndRelay(t *testing.T, c *centre, revision uint64) map[string]string {
	r := newRelay(t, "r", []string{c.addr()})
	probe := newPlane(t, "probe", "g", []string{r.addr()}, func(cfg *dataplane.Config) { cfg.UserAgentName = wire.GatewayAgent })
	testwait.Until(t, "the relay serves the revision", probe.at(revision))
	return map[string]string{"server": c.addr(), "relay": r.addr()}
}

func TestRelease_OnlyOwnProgramsBeforeThePreviousOneAreRefused(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("g", nil)
	const old = release.Previous - 1
	for at, addr := range serverAndRelay(t, c, c.service("g", "s", 80)) {
		for name, test := range map[string]struct {
			userAgent string
			release   release.Number
			refused   bool
		}{
			"old-gateway":      {wire.GatewayAgent, old, true},
			"first-gateway":    {wire.GatewayAgent, 0, true},
			"old-relay":        {wire.RelayAgent, old, true},
			"previous-gateway": {wire.GatewayAgent, release.Previous, false},
			"previous-relay":   {wire.RelayAgent, release.Previous, false},
			"next-gateway":     {wire.GatewayAgent, release.Current + 1, false},
			"old-library":      {"muster-dataplane", old, false},
			"envoy":            {"envoy", 0, false},
		} {
			node, typeURL := &corev3.Node{Id: name + "-at-" + at, Cluster: "g", UserAgentName: test.userAgent}, wire.ClusterType
			if test.release != 0 {
				node.ClientFeatures = []string{test.release.Feature()}
			}
			if test.userAgent == wire.RelayAgent {
				typeURL = wire.RelayedType
			}
			_, err := firstNames(t, addr, node, typeURL)
			if !test.refused {
				if err != nil {
					t.Errorf("%s: %v", node.GetId(), err)
				}
				continue
			}
			if status.Code(err) != codes.FailedPrecondition {
				t.Fatalf("%s: %v", node.GetId(), err)
			}
			testwait.Until(t, "the status lists "+node.GetId(), func() bool {
				return slices.ContainsFunc(c.planes("g").GetTurnedAway(), func(x *musterv1.TurnedAway) bool {
					return x.GetId() == node.GetId() && strings.Contains(x.GetReason(), "upgrade it")
				})
			})
		}
	}
	testwait.Until(t, "the server knows the releases of the relay and its data plane", func() bool {
		known := c.planes("g")
		return slices.ContainsFunc(known.GetRelays(), func(x *musterv1.Relay) bool { return x.GetLevel() == uint32(release.Current) }) &&
			slices.ContainsFunc(known.GetDataPlanes(), func(x *musterv1.DataPlane) bool {
				return x.GetId() == "probe" && x.GetLevel() == uint32(release.Current)
			})
	})
}

func TestEnvoy_SharesAConnectionManagerOnlyFrom140(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("g", nil)
	commit := &musterv1.CommitRequest{Group: "g"}
	for _, host := range []string{"a.test", "b.test"} {
		pair := testcert.New(t, time.Hour, host, host)
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: &musterv1.Resource{
			Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: host, Snis: []string{host}, Cert: pair.Cert, Key: pair.Key}},
		}}})
	}
	if _, err := c.srv.Admin().Commit(c.as(), commit); err != nil {
		t.Fatal(err)
	}
	for at, addr := range serverAndRelay(t, c, c.service("g", "s", 80)) {
		for name, test := range map[string]struct {
			minor             uint32
			bootstrap, shares bool
		}{
			"1.38":          {38, true, false},
			"1.39":          {39, true, false},
			"1.40":          {40, true, true},
			"1.40-separate": {40, false, false},
		} {
			names, err := firstNames(t, addr, &corev3.Node{
				Id: name + "-at-" + at, Cluster: "g", UserAgentName: "envoy",
				UserAgentVersionType: &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{
					Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: test.minor},
				}},
				Metadata: &structpb.Struct{Fields: map[string]*structpb.Value{wire.MetadataInternalTLS: structpb.NewBoolValue(test.bootstrap)}},
			}, wire.ListenerType)
			if err != nil || !slices.Contains(names, "https") || slices.Contains(names, wire.InternalTLS) != test.shares {
				t.Errorf("%s at the %s has the listeners %v: %v", name, at, names, err)
			}
		}
	}
}
