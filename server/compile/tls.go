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
	c, tls := &clusterv3.Cluster{}, &tlsv3.UpstreamTlsContext{}
	if err := proto.Unmarshal(cluster, c); err != nil {
		return nil, fmt.Errorf("compile: cluster: %w", err)
	}
	if err := c.GetTransportSocket().GetTypedConfig().UnmarshalTo(tls); err != nil {
		return nil, fmt.Errorf("compile: cluster: %w", err)
	}
	roots := tls.GetCommonTlsContext().GetValidationContext().GetTrustedCa()
	if roots.GetFilename() != SystemRoots {
		return cluster, nil
	}
	roots.Specifier = &corev3.DataSource_Filename{Filename: file}
	c.TransportSocket.ConfigType = &corev3.TransportSocket_TypedConfig{TypedConfig: packed(tls)}
	return marshal(c), nil
}

const tlsSocket = "envoy.transport_sockets.tls"

// tls sets TLS towards the upstream. The secret, when there is one, is the
// client certificate that the upstream carries itself.
func (u *upstream) tls(cluster *clusterv3.Cluster, options *httpv3.HttpProtocolOptions, sch scheme) *tlsv3.Secret {
	t := u.GetTls()
	if !sch.tls {
		if t.GetClientCert() != "" || t.GetClientCertId() != "" || t.GetVerify() || t.GetCa() != "" || len(t.GetSubjectAltNames()) > 0 {
			u.problem(resource.CodeConflict, "tls", "the scheme does not use TLS", "set scheme to https or grpcs (tls for streams), or remove tls")
		}
		return nil
	}
	// Envoy's default for clients is TLS 1.2 at most.
	common := &tlsv3.CommonTlsContext{TlsParams: &tlsv3.TlsParameters{TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_3}}
	var secret *tlsv3.Secret
	switch {
	case t.GetClientCertId() != "":
		common.TlsCertificateSdsSecretConfigs = sds(sslSecret(t.GetClientCertId()))
	case t.GetClientCert() != "":
		secret = certificate(u.name+"/tls", t.GetClientCert(), t.GetClientKey())
		common.TlsCertificateSdsSecretConfigs = sds(secret.Name)
	}
	if sch.http2 {
		common.AlpnProtocols = []string{"h2"}
	}
	context := &tlsv3.UpstreamTlsContext{CommonTlsContext: common}
	u.serverName(context, options, sch)
	if resource.Verifies(t) {
		u.verify(context, options)
	}
	cluster.TransportSocket = &corev3.TransportSocket{
		Name:       tlsSocket,
		ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: packed(context)},
	}
	return secret
}

// serverName sets the SNI to the host that is sent upstream, as API7 does. Connections have no
// Host: there it is upstream_host, or else the node's name.
func (u *upstream) serverName(context *tlsv3.UpstreamTlsContext, options *httpv3.HttpProtocolOptions, sch scheme) {
	if context.Sni = u.GetTls().GetSni(); context.Sni != "" {
		return
	}
	if u.GetScheme() == "tls" {
		context.Sni = u.rewrittenHost()
		context.AutoHostSni = context.Sni == ""
		return
	}
	if u.GetPassHost() != "node" {
		// Envoy takes the Host after rewriting, without the port; an IP is not sent.
		options.UpstreamHttpProtocolOptions = &corev3.UpstreamHttpProtocolOptions{AutoSni: true}
		return
	}
	hosts, standard := map[string]bool{}, true
	var name string
	for _, n := range u.GetNodes() {
		if _, ok := ipOf(n); ok {
			continue
		}
		hosts[n.GetHost()], name = true, n.GetHost()
		standard = standard && nodePort(n, sch) == sch.port()
	}
	switch {
	case len(hosts) == 0:
	case len(hosts) == 1:
		context.Sni = name
	case standard:
		context.AutoHostSni = true
	default:
		u.problem(resource.CodeUnsupported, "pass_host", "with TLS, several hosts and a non-default port, Envoy would send the port in the SNI", "use pass_host rewrite, or the port 443, or one upstream for each host")
	}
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

// verify makes the data plane verify the nodes' certificates.
func (u *upstream) verify(context *tlsv3.UpstreamTlsContext, options *httpv3.HttpProtocolOptions) {
	v := &tlsv3.CertificateValidationContext{TrustedCa: &corev3.DataSource{Specifier: &corev3.DataSource_Filename{Filename: SystemRoots}}}
	if ca := u.GetTls().GetCa(); ca != "" {
		v.TrustedCa = inline(ca)
	}
	context.CommonTlsContext.ValidationContextType = &tlsv3.CommonTlsContext_ValidationContext{ValidationContext: v}
	sendsHost := options.GetUpstreamHttpProtocolOptions().GetAutoSni()
	names := u.GetTls().GetSubjectAltNames()
	switch {
	case len(names) > 0:
	case u.GetTls().GetSni() != "":
		names = []string{u.GetTls().GetSni()}
	case sendsHost && !resource.HasServerName(u.Upstream):
		options.UpstreamHttpProtocolOptions.AutoSanValidation = true
	case followsRegistry(u.Upstream) && u.GetPassHost() != "rewrite":
		u.problem(resource.CodeRequired, "tls.verify", "needs the name in the nodes' certificates, because a registry lists only addresses", "set tls.sni or tls.subject_alt_names")
	default:
		names = u.writtenNames(sendsHost)
		if sendsHost { // the SNI of probes, and of requests whose Host is an IP address
			context.Sni = u.rewrittenHost()
			context.AutoHostSni = context.GetSni() == ""
		}
	}
	for _, name := range names {
		v.MatchTypedSubjectAltNames = append(v.MatchTypedSubjectAltNames, nameMatcher(name))
	}
}

// writtenNames lists the names that the configuration has for the nodes. Envoy cannot accept either these or a request's Host,
// so the Host counts as far as the configuration lists it. Then no client can choose the name.
func (u *upstream) writtenNames(sendsHost bool) []string {
	var names []string
	if host := u.rewrittenHost(); host != "" {
		names = append(names, host)
	} else if sendsHost {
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
