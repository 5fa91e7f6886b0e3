package admin

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// certificateOf is a certificate that is valid now.
func certificateOf(t *testing.T, id, kind string, snis ...string) *musterv1.Resource {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: id}, DNSNames: []string{"*.example.com"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{
		Id: id, Type: kind, Snis: snis,
		Cert: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})),
		Key:  string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})),
	}}}
}

func serviceWithClientCert(id, ssl string) *musterv1.Resource {
	s := serviceOf(id, "10.0.0.1")
	s.GetService().Upstream.Scheme = "https"
	s.GetService().Upstream.Tls = &musterv1.UpstreamTls{ClientCertId: ssl, Sni: "pay.internal"}
	return s
}

// Data planes would wait for a certificate that never comes.
func TestCommit_KeepsReferencedCertificate(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	cert := certificateOf(t, "client", "client")
	h.commit(put(cert), put(serviceWithClientCert("pay", "client")), put(certificateOf(t, "other", "client")))
	server := certificateOf(t, "client", "server", "api.example.com")
	for name, change := range map[string]*musterv1.Change{
		"deleted":             del(musterv1.Kind_KIND_SSL, "client"),
		"made a server's own": put(server),
	} {
		_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{change}})
		wantCode(t, err, codes.InvalidArgument, ReasonInvalid)
		v := violationsIn(err)["service/pay.upstream.tls.client_cert_id"]
		if v.GetReason() != resource.CodeReferenced && v.GetReason() != resource.CodeReference {
			t.Errorf("%s: violations = %v", name, violationsIn(err))
		}
	}
	// It can be renewed, or deleted together with the reference.
	h.commit(put(certificateOf(t, "client", "client")), del(musterv1.Kind_KIND_SSL, "other"))
	h.commit(del(musterv1.Kind_KIND_SSL, "client"), put(serviceOf("pay", "10.0.0.1")))
}

func TestCommit_KeepsServiceTypeOfRoutes(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOf("pay", "10.0.0.1")), put(routeOf("r", "pay", "/pay")))
	stream := serviceOf("pay", "10.0.0.1")
	stream.GetService().Type, stream.GetService().Upstream.Scheme = "stream", "tcp"
	_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(stream)}})
	wantCode(t, err, codes.InvalidArgument, ReasonInvalid)
	if v := violationsIn(err)["route/r.service_id"]; v.GetReason() != resource.CodeReference {
		t.Errorf("violations = %v", violationsIn(err))
	}
	h.commit(put(stream), del(musterv1.Kind_KIND_ROUTE, "r"))
}

// A stored object may become invalid later, for example when its certificate expires.
func TestCommit_WarnsOfStoredProblems(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	expired := certificateOf(t, "old", "server", "old.example.com")
	h.ahead.Store(int64(2 * time.Hour))
	_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(expired)}})
	if v := violationsIn(err)["changes[0].put.ssl.cert"]; !strings.Contains(v.GetDescription(), "expired") {
		t.Fatalf("a new one: %v", err)
	}
	h.ahead.Store(0)
	h.commit(put(expired))
	h.ahead.Store(int64(2 * time.Hour))
	edited := proto.CloneOf(expired)
	edited.GetSsl().Snis = append(edited.GetSsl().Snis, "www.example.com")
	for _, ssl := range []*musterv1.Resource{expired, edited} {
		resp := h.commit(put(ssl), put(serviceOf("pay", "10.0.0.1")))
		if w := resp.GetWarnings(); len(w) != 1 || w[0].GetField() != "changes[0].put.ssl.cert" {
			t.Errorf("warnings = %v", w)
		}
	}
}

func TestGroup_RefusesBidiName(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	name := "edge\u202e1"
	_, created := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "h", Name: name}})
	_, changed := h.admin.UpdateGroup(h.as(adminKey), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g", Name: name}, UpdateMask: []string{"name"}})
	for _, err := range []error{created, changed} {
		if violationsIn(err)["group.name"] == nil {
			t.Errorf("got %v", err)
		}
	}
}
