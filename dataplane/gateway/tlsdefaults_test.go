package gateway

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func onlySuite(suite uint16) *tls.Config {
	return &tls.Config{ServerName: "a.test", InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}}
}

func TestTLS_RefusesCBCCiphers(t *testing.T) {
	const cbc, gcm = tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
	ca := newAuthority(t, "ca")
	l := newLab(t, ca.certificate(t, "ssl/a", "a", "a.test"), httpsListener(chain("ssl/a", "", "a.test")))
	for _, suite := range []uint16{cbc, gcm} {
		node := httptest.NewUnstartedServer(echoHandler("tls"))
		node.TLS, node.Config.ErrorLog = onlySuite(suite), discardLog
		node.TLS.Certificates = []tls.Certificate{ca.pair(t, "up", "up.test")}
		node.Config.SetKeepAlivesEnabled(false)
		node.StartTLS()
		t.Cleanup(node.Close)
		name := fmt.Sprint(suite)
		l.apply(res(name, clusterOf(name, tlsTo(`{}`))), assignmentOf(name, node.URL), vhost(name, []string{name + "/", name + "/*"}, to("/", name)))
	}
	want := func(suite uint16, works bool) {
		t.Helper()
		conn, err := l.dialTLS(onlySuite(suite))
		if err == nil {
			_ = conn.Close()
		}
		if status := l.do("GET", "/", hostIs(fmt.Sprint(suite))).status; (err == nil) != works || (status == http.StatusOK) != works {
			t.Errorf("%s: a client gets %v, and a request to such a node %d; want success: %t", tls.CipherSuiteName(suite), err, status, works)
		}
	}
	want(cbc, false)
	want(gcm, true)
}

// oneSession offers its session to every server.
type oneSession struct{ session *tls.ClientSessionState }

func (o *oneSession) Get(string) (*tls.ClientSessionState, bool) { return o.session, o.session != nil }
func (o *oneSession) Put(_ string, s *tls.ClientSessionState)    { o.session = s }

func TestTLS_SessionResumesOnlyWithItsCertificate(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		ca := newAuthority(t, "ca")
		a, b := chain("ssl/a", "", "a.test"), chain("ssl/b", "", "b.test")
		l := newLab(t, ca.certificate(t, "ssl/a", "a", "a.test"), ca.certificate(t, "ssl/b", "b", "b.test"), httpsListener(a))
		sessions := &oneSession{}
		want := func(when, name string, resumed bool) {
			t.Helper()
			conn, err := l.dialTLS(&tls.Config{ServerName: name, InsecureSkipVerify: true, MaxVersion: version, ClientSessionCache: sessions})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
			_, _ = io.Copy(io.Discard, conn) // the ticket of TLS 1.3 follows the handshake
			if conn.ConnectionState().DidResume != resumed {
				t.Errorf("%s, %s: resumed is %t", tls.VersionName(version), when, !resumed)
			}
		}
		want("at first", "a.test", false)
		l.apply(httpsListener(a, b))
		want("after a change of the listener", "a.test", true)
		want("with another certificate", "b.test", false)
		l.apply(ca.certificate(t, "ssl/b", "renewed", "b.test"))
		want("after a renewal", "b.test", false)
	}
}

func TestTickets_ExpireWithTheirKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var own tickets
		first := own.current()
		time.Sleep(ticketLife - time.Second)
		if own.current() != first {
			t.Error("the keys were replaced early")
		}
		time.Sleep(time.Second)
		if own.current() == first {
			t.Error("the keys outlive the tickets")
		}
	})
}

func TestUpstreamTLS_NodeSeesARenewedClientCertificate(t *testing.T) {
	ca := newAuthority(t, "ca")
	node := httptest.NewUnstartedServer(echoHandler("tls"))
	node.TLS = &tls.Config{Certificates: []tls.Certificate{ca.pair(t, "up", "up.test")}, ClientAuth: tls.RequireAnyClientCert}
	node.Config.SetKeepAlivesEnabled(false)
	node.StartTLS()
	t.Cleanup(node.Close)
	client := tlsTo(`{"commonTlsContext":{"tlsCertificateSdsSecretConfigs":[{"name":"c/tls","sdsConfig":{"ads":{},"resourceApiVersion":"V3"}}]}}`)
	l := newLab(t, res("c", clusterOf("c", client)), assignmentOf("c", node.URL), catchAll(to("/", "c")))
	for _, subject := range []string{"first", "renewed"} {
		l.apply(ca.certificate(t, "c/tls", subject))
		if a := l.do("GET", "/"); a.seen == nil || a.seen.Peer != subject {
			t.Errorf("the node saw %+v, want the certificate %q", a.seen, subject)
		}
	}
}
