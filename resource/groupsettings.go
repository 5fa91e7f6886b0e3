package resource

import (
	"cmp"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// settings reads the one object of a file's section.
func (d *fileDecoder) settings(n *node, c *cursor) {
	at := &cursor{parent: c.parent, seg: c.seg, place: &place{at: n.at}}
	if n.kind != mapNode {
		d.mismatch(at, n, "an object", false)
		return
	}
	settings := &musterv1.Settings{}
	d.message(settings.ProtoReflect(), n, at, nil)
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: settings}}, n, at)
}

// isEndpoint reports whether a text is a URL that data planes can send to.
func isEndpoint(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.Fragment != "" {
		return false
	}
	port, err := strconv.Atoi(cmp.Or(u.Port(), "80"))
	return err == nil && port > 0 && port < 1<<16
}

// maxHops bounds how many proxies a request passes.
const maxHops = 32

var (
	plainHeader = regexp.MustCompile("^[a-z0-9-]+$")
	charsetName = regexp.MustCompile(`^[\w.:-]{1,40}$`)
)

func (c *checker) settings(s *musterv1.Settings) {
	c.labels(s.GetLabels())
	c.authorities("access_log.otlp_ca", s.GetAccessLog().GetOtlpCa())
	if endpoint := s.GetAccessLog().GetOtlpEndpoint(); endpoint != "" && !isEndpoint(endpoint) {
		c.add("access_log.otlp_endpoint", CodeInvalid, quote(endpoint)+" is not the URL of a server", "for example http://collector.internal:4318/v1/logs")
	}
	if charset := s.GetCharset(); charset != "" && !charsetName.MatchString(charset) {
		c.add("charset", CodeInvalid, quote(charset)+" is not the name of a charset", `for example utf-8, or "off" for none`)
	}
	c.proxyProtocol(s)
	proxies := s.GetTrustedProxies()
	if proxies == nil {
		return
	}
	path := func(field string) string { return joinPath("trusted_proxies", field) }
	if len(proxies.GetAddresses()) == 0 {
		c.add(path("addresses"), CodeRequired, "the trusted proxies have no addresses", "list their CIDR ranges; 0.0.0.0/0 and ::/0 match every address")
	}
	for i, address := range proxies.GetAddresses() {
		c.addresses(joinPath(path("addresses"), indexSegment(i)), address)
	}
	c.duplicates(path("addresses"), proxies.GetAddresses())
	if proxies.Hops != nil {
		c.within(path("hops"), float64(proxies.GetHops()), 1, maxHops)
	}
	switch header := strings.ToLower(proxies.GetHeader()); {
	case header == "" || header == "x-forwarded-for":
	case !plainHeader.MatchString(header):
		c.add(path("header"), CodeInvalid, quote(proxies.GetHeader())+" is not a valid header name (letters, digits and hyphens)", "for example X-Real-IP")
	case header == "host" || header == "forwarded" || strings.HasPrefix(header, wire.PrivateHeaderPrefix):
		c.add(path("header"), CodeUnsupported, "the client's address cannot be read from the header "+quote(header), "use a header that contains only an address")
	case proxies.Hops != nil:
		c.add(path("hops"), CodeConflict, "hops applies to X-Forwarded-For, but the configured header is "+quote(header), "remove one of the two")
	}
}

// ProxyProtocolPeers returns the addresses and ranges that may connect while the settings have proxy_protocol.
func ProxyProtocolPeers(s *musterv1.Settings) []string {
	if own := s.GetProxyProtocolAddresses(); len(own) > 0 {
		return own
	}
	return s.GetTrustedProxies().GetAddresses()
}

func (c *checker) proxyProtocol(s *musterv1.Settings) {
	const path = "proxy_protocol_addresses"
	if s.GetProxyProtocol() && len(ProxyProtocolPeers(s)) == 0 {
		c.add(path, CodeRequired, "is missing, and any peer could claim any address", "list the CIDR ranges of the load balancers; 0.0.0.0/0 and ::/0 match every address")
	}
	for i, address := range s.GetProxyProtocolAddresses() {
		c.addresses(joinPath(path, indexSegment(i)), address)
	}
	c.duplicates(path, s.GetProxyProtocolAddresses())
}

// KeepsSlashes reports whether a group's nodes get escaped and repeated slashes as they were sent. s is nil for a group without settings.
func KeepsSlashes(s *musterv1.Settings) bool {
	return s == nil || s.KeepEscapedSlashes == nil || s.GetKeepEscapedSlashes()
}
