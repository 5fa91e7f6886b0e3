package plugin

import (
	"crypto/sha256"
	_ "embed" // the script
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// CalloutPrefix begins the names of the clusters for URLs that plugins have data planes ask.
const CalloutPrefix = wire.CalloutPrefix

const (
	// unverified ends the names of those whose certificates are not verified.
	unverified = "/unverified"
	// ownCA precedes a digest of the CA in the names of those that have one.
	ownCA = "/ca-"
)

// callout has a cluster for a URL, which parseURL has taken, and returns its name.
// All plugins that ask the same server share it.
func (o *Output) callout(u *url.URL, trust Trust) string {
	part := calloutPart(CalloutPrefix, u, trust)
	o.add(part)
	return part.Name
}

// Collector is the part of an object that has data planes send OTLP to a URL. Other plugins do not share its cluster, because
// Envoys get that with [CollectorScript].
func Collector(u *url.URL, trust Trust) Part { return calloutPart(wire.CollectorPrefix, u, trust) }

// CollectorScript makes the strings in Envoy's OTLP requests valid UTF-8.
//
//go:embed envoy/collector.lua
var CollectorScript string

// calloutPart is the part of an object that has data planes ask a URL. Its name is the cluster's, and its Config the CA.
func calloutPart(prefix string, u *url.URL, trust Trust) Part {
	name := prefix + u.Scheme + "://" + strings.ToLower(u.Host)
	switch {
	case u.Scheme != "https":
	case !trust.Verify:
		name += unverified
	case trust.CA != "":
		digest := sha256.Sum256([]byte(trust.CA))
		return Part{Name: fmt.Sprintf("%s%s%x", name, ownCA, digest[:16]), Config: []byte(trust.CA)}
	}
	return Part{Name: name}
}

// CalloutUpstream is where a cluster for URLs leads, by its name and the CA of its part.
func CalloutUpstream(cluster, ca string) *musterv1.Upstream {
	origin, _ := wire.CutCallout(cluster)
	origin, insecure := strings.CutSuffix(origin, unverified)
	u, _ := url.Parse(origin) // callout wrote it
	port, _ := strconv.Atoi(u.Port())
	return &musterv1.Upstream{
		Scheme: u.Scheme, PassHost: "node", Nodes: []*musterv1.Node{{Host: u.Hostname(), Port: int32(port)}},
		Tls: &musterv1.UpstreamTls{Verify: proto.Bool(u.Scheme == "https" && !insecure), Ca: ca},
	}
}

// parseURL reads the URL of a server that data planes are to ask, nil if it is none.
func parseURL(text string) *url.URL {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.Fragment != "" {
		return nil
	}
	if port, err := strconv.Atoi(u.Port()); u.Port() != "" && (err != nil || port < 1 || port > 65535) {
		return nil
	}
	return u
}
