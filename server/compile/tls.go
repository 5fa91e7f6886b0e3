package compile

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
)

// SystemRoots is the file from which Envoy reads the certificate authorities it
// trusts; Debian, Ubuntu, Alpine and Envoy's own images have it. The embedded
// gateway takes it for the system's roots.
const SystemRoots = "/etc/ssl/certs/ca-certificates.crt"

// RootsAfter returns the next place of certificate authorities to try for an Envoy without
// this file, empty after the last. Envoy cannot find them itself.
func RootsAfter(file string) string {
	switch file {
	case SystemRoots:
		return "/etc/ssl/certs/ca-bundle.crt" // RHEL, Fedora, Amazon Linux
	case "/etc/ssl/certs/ca-bundle.crt":
		return "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem" // their newer releases
	case "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem":
		return "/etc/ssl/ca-bundle.pem" // SUSE
	case "/etc/ssl/ca-bundle.pem":
		return "/etc/ssl/cert.pem" // BSD, macOS
	}
	return ""
}

// RootsFrom returns a cluster for an Envoy whose certificate authorities are in another file
// than SystemRoots.
func RootsFrom(cluster []byte, file string) ([]byte, error) {
	if !bytes.Contains(cluster, []byte(SystemRoots)) {
		return cluster, nil
	}
	c := &clusterv3.Cluster{}
	if err := proto.Unmarshal(cluster, c); err != nil {
		return nil, fmt.Errorf("compile: cluster: %w", err)
	}
	changed := replaceRoots(c.GetTransportSocket(), file)
	for _, match := range c.GetTransportSocketMatches() {
		changed = replaceRoots(match.GetTransportSocket(), file) || changed
	}
	if !changed {
		return cluster, nil
	}
	return marshal(c), nil
}

// replaceRoots makes a socket that trusts SystemRoots trust another file, and reports whether it was such a socket.
func replaceRoots(socket *corev3.TransportSocket, file string) bool {
	tls := &tlsv3.UpstreamTlsContext{}
	if socket.GetTypedConfig().UnmarshalTo(tls) != nil {
		return false
	}
	roots := tls.GetCommonTlsContext().GetValidationContext().GetTrustedCa()
	if roots.GetFilename() != SystemRoots {
		return false
	}
	roots.Specifier = &corev3.DataSource_Filename{Filename: file}
	socket.ConfigType = &corev3.TransportSocket_TypedConfig{TypedConfig: packed(tls)}
	return true
}

const tlsSocket = "envoy.transport_sockets.tls"

// tls sets TLS for requests. The secret, when there is one, is the
// client certificate that the upstream carries itself.
func (u *upstream) tls(cluster *clusterv3.Cluster, options *httpv3.HttpProtocolOptions, sch scheme) *tlsv3.Secret {
	t := u.GetTls()
	if !sch.tls && !resource.ProbeOf(u.Upstream).TLS {
		if t.GetClientCert() != "" || t.GetClientCertId() != "" || t.GetVerify() || t.GetCa() != "" || len(t.GetSubjectAltNames()) > 0 {
			u.problem(resource.CodeConflict, "tls", "the scheme does not use TLS", "set scheme to https or grpcs (tls for streams), or remove tls")
		}
		return nil
	}
	if sch.tls {
		context := u.tlsContext(sch.http2)
		u.serverName(context, options)
		if resource.Verifies(t) {
			u.verify(context, options)
		}
		cluster.TransportSocket = socketWith(context)
	}
	if t.GetClientCert() == "" || t.GetClientCertId() != "" {
		return nil
	}
	return certificate(u.name+"/tls", t.GetClientCert(), t.GetClientKey())
}

// tlsContext returns the settings that requests and probes have in common.
func (u *upstream) tlsContext(http2 bool) *tlsv3.UpstreamTlsContext {
	// Envoy's default for clients is TLS 1.2 at most.
	common := &tlsv3.CommonTlsContext{TlsParams: &tlsv3.TlsParameters{TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_3}}
	switch t := u.GetTls(); {
	case t.GetClientCertId() != "":
		common.TlsCertificateSdsSecretConfigs = sds(sslSecret(t.GetClientCertId()))
	case t.GetClientCert() != "":
		common.TlsCertificateSdsSecretConfigs = sds(u.name + "/tls")
	}
	if http2 {
		common.AlpnProtocols = []string{"h2"}
	}
	return &tlsv3.UpstreamTlsContext{CommonTlsContext: common}
}

func socketWith(context *tlsv3.UpstreamTlsContext) *corev3.TransportSocket {
	return &corev3.TransportSocket{Name: tlsSocket, ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: packed(context)}}
}

// serverName sets the SNI to the host that is sent upstream, as API7 does. Connections have no
// Host: there it is upstream_host, or else the node's name.
func (u *upstream) serverName(context *tlsv3.UpstreamTlsContext, options *httpv3.HttpProtocolOptions) {
	switch names := u.nodeNames(); {
	case u.GetTls().GetSni() != "":
		context.Sni = u.GetTls().GetSni()
	case u.GetScheme() == "tls":
		context.Sni = u.rewrittenHost()
		context.AutoHostSni = context.Sni == ""
	case u.sendsHost():
		// Envoy takes the Host after rewriting, without the port; an IP is not sent.
		options.UpstreamHttpProtocolOptions = &corev3.UpstreamHttpProtocolOptions{AutoSni: true}
	case len(names) == 1:
		context.Sni = names[0]
	case len(names) > 1:
		context.AutoHostSni = true
	}
}

// sendsHost reports whether a request's Host is its SNI, if it has TLS.
func (u *upstream) sendsHost() bool {
	return u.GetTls().GetSni() == "" && u.GetScheme() != "tls" && u.GetPassHost() != "node"
}

// nodeNames returns the DNS names among the nodes, sorted.
func (u *upstream) nodeNames() (names []string) {
	for _, n := range u.GetNodes() {
		if resource.IsDNSName(n.GetHost()) {
			names = append(names, n.GetHost())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// rewrittenHost is upstream_host without its port, empty unless pass_host is rewrite.
func (u *upstream) rewrittenHost() string {
	if u.GetPassHost() != "rewrite" {
		return ""
	}
	host, _, err := net.SplitHostPort(u.GetUpstreamHost())
	if err != nil {
		return u.GetUpstreamHost()
	}
	return host
}

// verify makes the data plane verify the nodes' certificates for requests.
func (u *upstream) verify(context *tlsv3.UpstreamTlsContext, options *httpv3.HttpProtocolOptions) {
	switch {
	case len(u.GetTls().GetSubjectAltNames()) > 0 || u.GetTls().GetSni() != "":
	case u.sendsHost() && !resource.HasServerName(u.Upstream):
		options.UpstreamHttpProtocolOptions.AutoSanValidation = true
	case followsRegistry(u.Upstream) && u.GetPassHost() != "rewrite":
		u.problem(resource.CodeRequired, "tls.verify", "needs the name in the nodes' certificates, because a registry lists only addresses", "set tls.sni or tls.subject_alt_names")
	case u.sendsHost(): // the SNI of requests whose Host is an IP address
		context.Sni = u.rewrittenHost()
		context.AutoHostSni = context.GetSni() == ""
	}
	u.trust(context, u.acceptedNames())
}

// trust demands a certificate from the upstream's authorities, for one of the names if there are any.
func (u *upstream) trust(context *tlsv3.UpstreamTlsContext, names []string) {
	v := &tlsv3.CertificateValidationContext{TrustedCa: &corev3.DataSource{Specifier: &corev3.DataSource_Filename{Filename: SystemRoots}}}
	if ca := u.GetTls().GetCa(); ca != "" {
		v.TrustedCa = inline(ca)
	}
	for _, name := range names {
		v.MatchTypedSubjectAltNames = append(v.MatchTypedSubjectAltNames, nameMatcher(name))
	}
	context.CommonTlsContext.ValidationContextType = &tlsv3.CommonTlsContext_ValidationContext{ValidationContext: v}
}

// acceptedNames returns the names that a node's certificate may have. There are none if each request's Host decides.
func (u *upstream) acceptedNames() []string {
	switch t := u.GetTls(); {
	case len(t.GetSubjectAltNames()) > 0:
		return t.GetSubjectAltNames()
	case t.GetSni() != "":
		return []string{t.GetSni()}
	case u.sendsHost() && !resource.HasServerName(u.Upstream):
		return nil
	}
	return u.writtenNames()
}

// writtenNames lists the names that the configuration has for the nodes. Envoy cannot accept either these or a request's Host,
// so the Host counts as far as the configuration lists it. Then no client can choose the name.
func (u *upstream) writtenNames() []string {
	var names []string
	if host := u.rewrittenHost(); host != "" {
		names = append(names, host)
	} else if u.sendsHost() {
		names = append(names, u.hosts...)
	}
	for _, n := range u.GetNodes() {
		names = append(names, unbracketed(n.GetHost()))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// nameMatcher matches a DNS name, an IP address or a URI in a certificate.
func nameMatcher(name string) *tlsv3.SubjectAltNameMatcher {
	kind := tlsv3.SubjectAltNameMatcher_DNS
	if ip, err := netip.ParseAddr(name); err == nil {
		kind, name = tlsv3.SubjectAltNameMatcher_IP_ADDRESS, ip.String()
	} else if strings.Contains(name, ":") {
		kind = tlsv3.SubjectAltNameMatcher_URI
	}
	return &tlsv3.SubjectAltNameMatcher{SanType: kind, Matcher: exactly(name)}
}
