package gateway

import (
	"crypto/tls"
	"net/http/httptest"
	"slices"
	"testing"
)

// A new version of Go can change each of these, and with it what nodes pay for a connection, or whether they accept it.
func TestUpstreamTLS_ClientHelloIsPinned(t *testing.T) {
	hellos, states := make(chan *tls.ClientHelloInfo, 1), make(chan tls.ConnectionState, 1)
	node := httptest.NewUnstartedServer(echoHandler("tls"))
	node.TLS = &tls.Config{
		Certificates:       []tls.Certificate{newAuthority(t, "ca").pair(t, "up", "up.test")},
		CurvePreferences:   []tls.CurveID{tls.X25519, tls.CurveP256}, // Envoy's
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) { hellos <- hello; return nil, nil },
		VerifyConnection:   func(state tls.ConnectionState) error { states <- state; return nil },
	}
	node.StartTLS()
	t.Cleanup(node.Close)
	l := newLab(t, res("c", clusterOf("c", tlsTo(`{}`))), assignmentOf("c", node.URL), catchAll(to("/", "c")))
	if a := l.do("GET", "/"); a.seen == nil {
		t.Fatalf("status %d", a.status)
	}
	if state := <-states; state.HelloRetryRequest || state.CurveID != tls.X25519 {
		t.Errorf("the curve is %v, with a second ClientHello: %t", state.CurveID, state.HelloRetryRequest)
	}
	hello := <-hellos
	expectOffer(t, "versions", hello.SupportedVersions, tls.VersionTLS13, tls.VersionTLS12)
	expectOffer(t, "protocols", hello.SupportedProtos)
	expectOffer(t, "curves", hello.SupportedCurves,
		tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024, tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521)
	expectOffer(t, "signatures", hello.SignatureSchemes,
		tls.MLDSA44, tls.MLDSA65, tls.MLDSA87, tls.PSSWithSHA256, tls.ECDSAWithP256AndSHA256, tls.Ed25519, tls.PSSWithSHA384, tls.PSSWithSHA512,
		tls.PKCS1WithSHA256, tls.PKCS1WithSHA384, tls.PKCS1WithSHA512, tls.ECDSAWithP384AndSHA384, tls.ECDSAWithP521AndSHA512)
	// Their order depends on the CPU.
	expectOffer(t, "ciphers", slices.Sorted(slices.Values(hello.CipherSuites)),
		tls.TLS_AES_128_GCM_SHA256, tls.TLS_AES_256_GCM_SHA384, tls.TLS_CHACHA20_POLY1305_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256)
}

func expectOffer[T comparable](t *testing.T, what string, got []T, want ...T) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("the %s are %v, want %v", what, got, want)
	}
}
