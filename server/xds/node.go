package xds

import (
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
	"unicode"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

// The oldest supported Envoy.
const oldestMajor, oldestMinor = 1, 38

// checkHeldGroup refuses a data plane that would wait for a revision of another group than the one that it gets here.
func checkHeldGroup(n *corev3.Node, group string, has, served wire.Version) error {
	if held := metadata(n, node.MetadataHeldGroup); held != "" && held != group && has.Epoch == served.Epoch && served.Less(has) {
		return status.Errorf(node.OtherGroup, "the data plane has a version of group %q, and its name now leads to group %q", held, group)
	}
	return nil
}

// clientOf describes the client of a node.
func clientOf(node *corev3.Node, delta bool) (session.Client, error) {
	c := session.Client{Agent: agentOf(node), Delta: delta}
	c.Version, _ = wire.ParseRevision(metadata(node, wire.MetadataVersion))
	c.View.Parts = delta && slices.Contains(node.GetClientFeatures(), wire.CatchAllParts)
	switch name := node.GetUserAgentName(); {
	case name == "envoy":
		c.Family, c.View.Envoy = session.Envoy, true
		c.View.InternalTLS = sharesManagers(c.Agent) && node.GetMetadata().GetFields()[wire.MetadataInternalTLS].GetBoolValue()
		if v := node.GetUserAgentBuildVersion().GetVersion(); v != nil &&
			(v.GetMajorNumber() < oldestMajor || v.GetMajorNumber() == oldestMajor && v.GetMinorNumber() < oldestMinor) {
			return session.Client{}, status.Errorf(codes.FailedPrecondition,
				"Envoy %d.%d is too old: upgrade it to %d.%d or newer",
				v.GetMajorNumber(), v.GetMinorNumber(), oldestMajor, oldestMinor)
		}
	case name == wire.RelayAgent:
		// It passes every view on, and listens nowhere.
		c.Family, c.View.Relay = session.Muster, true
		return c, nil
	case Proxyless(node):
		c.Family = session.GRPC
	case slices.Contains(node.GetClientFeatures(), wire.WholeRevisions):
		c.Family = session.Muster
	}
	switch {
	case c.Family == session.GRPC:
		c.View.Client = compile.ViewGRPC
	case delta:
		c.View.Client = compile.ViewDelta
	default:
		c.View.Client = compile.ViewSotW
	}
	features := node.GetClientFeatures()
	c.TTL = slices.Contains(features, "xds.config.supports-resource-ttl")
	c.Wrapped = slices.Contains(features, "xds.config.resource-in-sotw")
	c.TrafficNotices = delta && slices.Contains(features, wire.TrafficNotices)
	var err error
	if c.View.Listen, err = listenOf(node); err != nil {
		return c, err
	}
	if c.View.Envoy && node.GetMetadata().GetFields()[wire.MetadataTraffic].GetBoolValue() {
		c.View.Listen.Traffic, c.View.Draw = true, wire.Draw(node.GetId())
	}
	if c.View.Envoy {
		if c.View.Listen.MaxSeries, err = maxSeriesOf(node); err != nil {
			return c, err
		}
	}
	c.View.Sources, err = sourcesOf(node, delta)
	return c, err
}

// sharesManagers reports whether an Envoy can have one connection manager for all ssls of a listener. Older ones keep
// refused uploads in an internal listener, so that clients could use up their heap. The version comes with each
// stream, so the form follows upgrades and downgrades.
func sharesManagers(userAgent string) bool { return !node.KeepsRefusedUploads(userAgent) }

// checkRelease refuses a gateway, agent or relay that is too old. Other clients may state any release, or none.
// Every release keeps serving its cache after this status code; after NOT_FOUND or PERMISSION_DENIED, a relay may drop the group.
func checkRelease(n *corev3.Node) error {
	var program string
	switch n.GetUserAgentName() {
	case wire.GatewayAgent:
		program = "gateway"
	case wire.RelayAgent:
		program = "agent or relay"
	default:
		return nil
	}
	if err := release.Check(fmt.Sprintf("%s %q", program, n.GetId()), release.OfFeatures(n.GetClientFeatures())); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return nil
}

// maxSeriesOf reads node.metadata["muster.max_series"]. It is 0 for an Envoy before 1.39, whose stats loggers have
// no scope to configure, and always evict.
func maxSeriesOf(n *corev3.Node) (uint32, error) {
	value, ok := n.GetMetadata().GetFields()[wire.MetadataMaxSeries]
	if !ok || node.EnvoyBefore(agentOf(n), 39) {
		return 0, nil
	}
	limit := value.GetNumberValue()
	if limit < 1 || limit != float64(uint32(limit)) {
		return 0, status.Error(codes.InvalidArgument, "node metadata muster.max_series must be a whole number above 0")
	}
	return uint32(limit), nil
}

// metadata returns a string of the node's metadata; empty for none.
func metadata(node *corev3.Node, key string) string {
	return node.GetMetadata().GetFields()[key].GetStringValue()
}

// Proxyless reports whether a node is one of gRPC's own xDS clients, or a relay's stream for
// those.
func Proxyless(node *corev3.Node) bool {
	if node.GetUserAgentName() == wire.RelayAgent {
		return metadata(node, wire.MetadataRelayedClients) == wire.ClientGRPC
	}
	return strings.HasPrefix(node.GetUserAgentName(), "gRPC") || metadata(node, wire.MetadataClient) == wire.ClientGRPC
}

// stageable reports whether a node gets the candidate of a rollout when it is in the cohort.
func stageable(node *corev3.Node) bool {
	features := node.GetClientFeatures()
	return node.GetUserAgentName() != wire.RelayAgent && (!slices.Contains(features, wire.WholeRevisions) || slices.Contains(features, wire.Stageable))
}

// labelsOf reads node.metadata["muster.labels"].
func labelsOf(n *corev3.Node) (map[string]string, error) {
	value, ok := n.GetMetadata().GetFields()[wire.MetadataLabels]
	if !ok {
		return nil, nil
	}
	labels, texts := map[string]string{}, value.GetStructValue() != nil
	for key, v := range value.GetStructValue().GetFields() {
		_, text := v.GetKind().(*structpb.Value_StringValue)
		labels[key], texts = v.GetStringValue(), texts && text
	}
	if !texts {
		return nil, status.Error(codes.InvalidArgument, "node metadata muster.labels must be a map of strings")
	}
	if err := node.CheckLabels(labels); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "node metadata muster.labels: %v", err)
	}
	return labels, nil
}

// maxClusterName bounds node.metadata["muster.xds_cluster"], in bytes.
const maxClusterName = 128

// sourcesOf reads node.metadata["muster.xds_cluster"]: the cluster of the bootstrap that a data
// plane without ADS asks for everything.
func sourcesOf(node *corev3.Node, delta bool) (compile.Sources, error) {
	value, ok := node.GetMetadata().GetFields()[wire.MetadataCluster]
	if !ok {
		return compile.Sources{}, nil
	}
	name := value.GetStringValue()
	if name == "" || len(name) > maxClusterName {
		return compile.Sources{}, status.Errorf(codes.InvalidArgument,
			"node metadata muster.xds_cluster must be the name of a cluster, of %d bytes at most", maxClusterName)
	}
	return compile.Sources{Cluster: name, SotW: !delta}, nil
}

// listenOf reads node.metadata["muster.listen"], which says where the data plane listens, and
// ["muster.log_dir"], its directory for logs.
func listenOf(node *corev3.Node) (compile.ListenOptions, error) {
	var out compile.ListenOptions
	if dir := node.GetMetadata().GetFields()[wire.MetadataLogDir]; dir != nil {
		if out.LogDir = dir.GetStringValue(); !path.IsAbs(out.LogDir) || path.Clean(out.LogDir) != out.LogDir || len(out.LogDir) > maxPath {
			return out, status.Errorf(codes.InvalidArgument, "node metadata muster.log_dir must be an absolute path without .. and a slash at its end, of %d bytes at most", maxPath)
		}
		out.LogsThroughAgent = node.GetMetadata().GetFields()[wire.MetadataLogsThroughAgent].GetBoolValue()
	}
	for key, value := range node.GetMetadata().GetFields()[wire.MetadataListen].GetStructValue().GetFields() {
		switch key {
		case "address":
			if _, err := netip.ParseAddr(value.GetStringValue()); err != nil {
				return out, status.Errorf(codes.InvalidArgument, "node metadata muster.listen: address %q is not an IP address", value.GetStringValue())
			}
			out.Address = value.GetStringValue()
		case "http_port", "https_port":
			n := value.GetNumberValue()
			if n != float64(uint16(n)) || n == 0 {
				return out, status.Errorf(codes.InvalidArgument, "node metadata muster.listen: %s must be 1 to 65535", key)
			}
			if key == "http_port" {
				out.HTTPPort = uint32(n)
			} else {
				out.HTTPSPort = uint32(n)
			}
		default:
			return out, status.Errorf(codes.InvalidArgument, "node metadata muster.listen: unknown field %q: want address, http_port, https_port", key)
		}
	}
	return out, nil
}

// maxPath bounds the path of a directory, in bytes.
const maxPath = 1024

// maxAgent bounds a client's user agent, in bytes.
const maxAgent = 100

// agentOf returns the user agent of a node as name/version.
func agentOf(node *corev3.Node) string {
	name, version := node.GetUserAgentName(), node.GetUserAgentVersion()
	if v := node.GetUserAgentBuildVersion().GetVersion(); v != nil {
		version = fmt.Sprintf("%d.%d.%d", v.GetMajorNumber(), v.GetMinorNumber(), v.GetPatch())
	}
	if version != "" {
		name += "/" + version
	}
	return Printable(name, maxAgent)
}

// Printable makes a client's text safe for logs and terminals: at most limit bytes, without
// control characters.
func Printable(s string, limit int) string {
	if len(s) > limit {
		s = s[:limit]
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return unicode.ReplacementChar
		}
		return r
	}, strings.ToValidUTF8(s, ""))
}
