package plugin

import (
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// CalloutPrefix begins the names of the clusters for URLs that plugins have data planes ask.
const CalloutPrefix = wire.CalloutPrefix

// unverified ends the names of those whose certificates are not verified.
const unverified = "/unverified"

// callout has a cluster for a URL, which parseURL has taken, and returns its name.
// All plugins that ask the same server share it.
func (o *Output) callout(u *url.URL, verify bool) string {
	part := Callout(u, verify)
	o.add(part)
	return part.Name
}

// Callout is the part of an object that has data planes ask a URL. Its name is the cluster's.
func Callout(u *url.URL, verify bool) Part {
	name := CalloutPrefix + u.Scheme + "://" + strings.ToLower(u.Host)
	if u.Scheme == "https" && !verify {
		name += unverified
	}
	return Part{Name: name}
}

// CalloutUpstream is where a cluster for URLs leads, by its name.
func CalloutUpstream(cluster string) *musterv1.Upstream {
	origin, insecure := strings.CutSuffix(strings.TrimPrefix(cluster, CalloutPrefix), unverified)
	u, _ := url.Parse(origin) // callout wrote it
	port, _ := strconv.Atoi(u.Port())
	return &musterv1.Upstream{
		Scheme: u.Scheme, PassHost: "node", Nodes: []*musterv1.Node{{Host: u.Hostname(), Port: int32(port)}},
		Tls: &musterv1.UpstreamTls{Verify: proto.Bool(u.Scheme == "https" && !insecure)},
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
