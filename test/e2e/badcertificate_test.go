//go:build e2e

package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"strconv"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsinspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	echov3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/echo/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/ports"
)

// TestQuarantine_Certificate adds a certificate without names, which every Envoy refuses, to
// a listener with good ones.
func TestQuarantine_Certificate(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.group(t, "team")
	at := ports.Addr(t)
	raw := func(name string, m proto.Message) *musterv1.Change {
		return put(&musterv1.Resource{Kind: &musterv1.Resource_XdsResource{XdsResource: &musterv1.XdsResource{Id: name, Name: name, Resource: packed(m)}}})
	}
	ctx := t.Context()
	if _, err := s.commit(ctx, "team", raw("bad", secret(t, "bad")), raw("good", secret(t, "good", "good.test")),
		raw("tls", tlsListener(t, at, map[string]string{"bad.test": "bad", "good.test": "good"}))); err != nil {
		t.Fatal(err)
	}
	p := s.startEnvoy(t, "team", envoys[0])
	check := func(host string) {
		t.Helper()
		if err := eventually(ctx, ackTimeout, func() error { return serves(at, host) }); err != nil {
			t.Errorf("%s: %v", host, err)
		}
		if err := eventually(ctx, ackTimeout, func() error {
			dp, err := s.status(ctx, "team", p.id)
			if err == nil && (len(dp.Refusals) != 1 || dp.Refusals[0].ResourceName != "bad") {
				err = fmt.Errorf("%v, it refuses %v, want the secret bad", dp.State, dp.Refusals)
			}
			return err
		}); err != nil {
			t.Error(err)
		}
	}
	check("good.test")

	// The certificate gets another name, and a host is added.
	if _, err := s.commit(ctx, "team", raw("new", secret(t, "new", "new.test")),
		raw("tls", tlsListener(t, at, map[string]string{"*.bad.test": "bad", "good.test": "good", "new.test": "new"}))); err != nil {
		t.Fatal(err)
	}
	check("new.test")
	time.Sleep(3 * time.Second) // the server sends the refused one again
	check("new.test")
}

// serves reports whether a TLS server has the certificate of a host.
func serves(at, host string) error {
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Second}, "tcp", at, &tls.Config{ServerName: host, InsecureSkipVerify: true})
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].VerifyHostname(host)
}

func secret(t *testing.T, name string, hosts ...string) *tlsv3.Secret {
	t.Helper()
	key, keyErr := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: hosts, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, err2 := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(keyErr, err, err2); err != nil {
		t.Fatal(err)
	}
	source := func(kind string, der []byte) *corev3.DataSource {
		return &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})}}
	}
	return &tlsv3.Secret{Name: name, Type: &tlsv3.Secret_TlsCertificate{TlsCertificate: &tlsv3.TlsCertificate{
		CertificateChain: source("CERTIFICATE", der), PrivateKey: source("PRIVATE KEY", private),
	}}}
}

// tlsListener returns a listener with a filter chain for each host and its secret.
func tlsListener(t *testing.T, at string, hosts map[string]string) *listenerv3.Listener {
	t.Helper()
	host, port, err := net.SplitHostPort(at)
	if err != nil {
		t.Fatal(err)
	}
	n, err := strconv.Atoi(port)
	if err != nil {
		t.Fatal(err)
	}
	l := &listenerv3.Listener{
		Name:    "tls",
		Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{Address: host, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(n)}}}},
		ListenerFilters: []*listenerv3.ListenerFilter{{Name: "envoy.filters.listener.tls_inspector", ConfigType: &listenerv3.ListenerFilter_TypedConfig{
			TypedConfig: packed(&tlsinspectorv3.TlsInspector{}),
		}}},
	}
	for name, secret := range hosts {
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{
			Name:             secret,
			FilterChainMatch: &listenerv3.FilterChainMatch{ServerNames: []string{name}},
			Filters: []*listenerv3.Filter{{Name: "envoy.filters.network.echo", ConfigType: &listenerv3.Filter_TypedConfig{
				TypedConfig: packed(&echov3.Echo{}),
			}}},
			TransportSocket: &corev3.TransportSocket{Name: "envoy.transport_sockets.tls", ConfigType: &corev3.TransportSocket_TypedConfig{
				TypedConfig: packed(&tlsv3.DownstreamTlsContext{CommonTlsContext: &tlsv3.CommonTlsContext{
					TlsCertificateSdsSecretConfigs: []*tlsv3.SdsSecretConfig{{Name: secret, SdsConfig: &corev3.ConfigSource{
						ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}}, ResourceApiVersion: corev3.ApiVersion_V3,
					}}},
				}}),
			}},
		})
	}
	return l
}
