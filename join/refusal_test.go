package join

import (
	"context"
	"crypto"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	dataPlane = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE
	relay     = musterv1.JoinRole_JOIN_ROLE_RELAY
	server    = musterv1.JoinRole_JOIN_ROLE_SERVER

	domain = "spiffe://example.com"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newCA() *Authority { return must(NewAuthority("example.com", time.Now().Add(-24*time.Hour))) }

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func keyPEM(key crypto.PrivateKey) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
}

// sign returns a certificate with any URIs, separated by spaces, followed by that of the CA.
func sign(ca *Authority, uris string, changes ...func(*x509.Certificate)) tls.Certificate {
	template := &x509.Certificate{SerialNumber: serial(), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	for uri := range strings.FieldsSeq(uris) {
		template.URIs = append(template.URIs, must(url.Parse(uri)))
	}
	for _, change := range changes {
		change(template)
	}
	key := newKey()
	der := must(x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key))
	return tls.Certificate{Certificate: [][]byte{der, ca.cert.Raw}, PrivateKey: key, Leaf: must(x509.ParseCertificate(der))}
}

func expired(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }

func isCA(c *x509.Certificate) { c.IsCA, c.BasicConstraintsValid = true, true }

func only(usage x509.ExtKeyUsage) func(*x509.Certificate) {
	return func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{usage} }
}

func identityPEM(c tls.Certificate) []byte {
	return append(certificatePEM(c.Leaf.Raw), keyPEM(c.PrivateKey)...)
}

func writeFile(t *testing.T, name string, content []byte) string {
	t.Helper()
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// handshake connects a client to a server on loopback and returns the client's error.
func handshake(client *tls.Config, cert tls.Certificate, maxVersion uint16) error {
	ln := must(tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}, MaxVersion: maxVersion}))
	var serving sync.WaitGroup
	serving.Go(func() {
		if conn, err := ln.Accept(); err == nil {
			_ = conn.(*tls.Conn).Handshake()
			_ = conn.Close()
		}
	})
	conn, err := tls.Dial("tcp", ln.Addr().String(), client)
	if err == nil {
		_ = conn.Close()
	}
	_ = ln.Close()
	serving.Wait()
	return err
}

func TestPeerVerification(t *testing.T) {
	ca, foreign := newCA(), newCA()
	holder := func(s Subject) *tls.Config { return must(ca.Provide(t.TempDir(), s, time.Now(), time.Hour)).client() }
	clients := []struct {
		name   string
		config *tls.Config
	}{
		{"data-plane", holder(Subject{Role: dataPlane, ID: "x", Group: "g"})},
		{"relay", holder(Subject{Role: relay, ID: "x"})},
		{"server", holder(Subject{Role: server, ID: "x"})},
		{"new-data-plane", pinned(NewToken(ca, nil), dataPlane)},
		{"new-server", pinned(NewToken(ca, nil), server)},
	}
	// The CA's certificate is public, so anybody can append it to a chain.
	appended := sign(foreign, domain+"/server/a")
	appended.Certificate = append(appended.Certificate, ca.cert.Raw)
	for _, c := range []struct {
		peer       string
		cert       tls.Certificate
		maxVersion uint16
		acceptedBy string
	}{
		{"server", sign(ca, domain+"/server/a"), 0, "data-plane relay server new-data-plane new-server"},
		{"relay of all groups", sign(ca, domain+"/relay/r"), 0, "data-plane relay new-data-plane"},
		{"relay of the group", sign(ca, domain+"/relay/r/group/h/g"), 0, "data-plane relay new-data-plane"},
		{"relay of another group", sign(ca, domain+"/relay/r/group/gg"), 0, "relay new-data-plane"},
		{"data plane", sign(ca, domain+"/group/g/node/y"), 0, ""},
		{"another CA", sign(foreign, domain+"/server/a"), 0, ""},
		{"another CA, with ours appended", appended, 0, ""},
		{"expired", sign(ca, domain+"/server/a", expired), 0, ""},
		{"client certificate", sign(ca, domain+"/server/a", only(x509.ExtKeyUsageClientAuth)), 0, ""},
		{"another trust domain", sign(ca, "spiffe://example.org/server/a"), 0, ""},
		{"another scheme", sign(ca, "https://example.com/server/a"), 0, ""},
		{"unknown role", sign(ca, domain+"/workload/a"), 0, ""},
		{"no id", sign(ca, domain+"/server/"), 0, ""},
		{"no URI", sign(ca, ""), 0, ""},
		{"two URIs", sign(ca, domain+"/server/a "+domain+"/server/b"), 0, ""},
		{"TLS 1.2", sign(ca, domain+"/server/a"), tls.VersionTLS12, ""},
	} {
		var accepted []string
		for _, client := range clients {
			if handshake(client.config, c.cert, c.maxVersion) == nil {
				accepted = append(accepted, client.name)
			}
		}
		if got := strings.Join(accepted, " "); got != c.acceptedBy {
			t.Errorf("%s: accepted by %q, want %q", c.peer, got, c.acceptedBy)
		}
	}
}

func TestPinned_RefusesCAWithoutTrustDomain(t *testing.T) {
	root := sign(newCA(), "", isCA)
	ca := newAuthority(root.Leaf, root.PrivateKey.(crypto.Signer))
	if handshake(pinned(NewToken(ca, nil), dataPlane), sign(ca, domain+"/server/a"), 0) == nil {
		t.Error("accepted")
	}
}

// Envoy verifies its control plane with this expression.
func TestIdentity_Upstreams(t *testing.T) {
	id := must(newCA().Provide(t.TempDir(), Subject{Role: dataPlane, ID: "x", Group: "g.1"}, time.Now(), time.Hour))
	upstreams := regexp.MustCompile("^(?:" + id.Upstreams() + ")$")
	for uri, want := range map[string]bool{
		domain + "/server/a": true, domain + "/relay/r": true, domain + "/relay/r/group/g.1": true,
		domain + "/relay/r/group/gx1": false, domain + "/group/g.1/node/y": false, "spiffe://examplexcom/server/a": false,
	} {
		if upstreams.MatchString(uri) != want {
			t.Errorf("%s: want match %v", uri, want)
		}
	}
}

func TestAuthority_SubjectOf(t *testing.T) {
	ca := newCA()
	for name, c := range map[string]struct {
		cert tls.Certificate
		ok   bool
	}{
		"valid":                {sign(ca, domain+"/relay/r"), true},
		"another CA":           {sign(newCA(), domain+"/relay/r"), false},
		"expired":              {sign(ca, domain+"/relay/r", expired), false},
		"server certificate":   {sign(ca, domain+"/relay/r", only(x509.ExtKeyUsageServerAuth)), false},
		"another trust domain": {sign(ca, "spiffe://example.org/relay/r"), false},
		"unknown role":         {sign(ca, domain+"/workload/r"), false},
	} {
		if s, err := ca.SubjectOf(c.cert.Leaf, time.Now()); (err == nil) != c.ok || (c.ok && s.Name() != "relay/r") {
			t.Errorf("%s: %+v, %v", name, s, err)
		}
	}
}

func TestAuthority_IssuesHostNamesOnlyToServers(t *testing.T) {
	ca, hosts := newCA(), []string{"muster.example.com", "192.0.2.1"}
	for role, want := range map[musterv1.JoinRole][]string{server: hosts, relay: nil, dataPlane: nil} {
		id := must(ca.Provide(t.TempDir(), Subject{Role: role, ID: "x", Group: "g", Hosts: hosts}, time.Now(), time.Hour))
		if got := id.Subject().Hosts; !slices.Equal(got, want) {
			t.Errorf("%v: hosts %v, want %v", role, got, want)
		}
		if !id.IssuedBy(ca) || id.IssuedBy(newCA()) {
			t.Errorf("%v: IssuedBy does not identify the CA", role)
		}
	}
	if _, err := ca.Issue(Subject{Role: server, ID: "x", Hosts: []string{"é.example"}}, newKey().Public(), time.Now(), time.Hour); err == nil {
		t.Error("an invalid host name was signed")
	}
}

func TestLoadAuthority_Refuses(t *testing.T) {
	ca := newCA()
	good := must(ca.Kept())
	if _, err := LoadAuthority(good); err != nil {
		t.Fatal(err)
	}
	for name, kept := range map[string]*musterv1.ClusterAuthority{
		"no certificate":       {Key: good.GetKey()},
		"no key":               {Certificate: good.GetCertificate()},
		"key that cannot sign": {Certificate: good.GetCertificate(), Key: must(x509.MarshalPKCS8PrivateKey(must(ecdh.X25519().GenerateKey(rand.Reader))))},
		"no trust domain":      {Certificate: sign(ca, "", isCA).Leaf.Raw, Key: good.GetKey()},
	} {
		if _, err := LoadAuthority(kept); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestReadAuthority(t *testing.T) {
	root := newCA()
	otherKey := sign(root, domain, isCA)
	otherKey.PrivateKey = newKey()
	for name, c := range map[string]struct {
		cert tls.Certificate
		ok   bool
	}{
		"valid":          {sign(root, domain, isCA), true},
		"another key":    {otherKey, false},
		"not a CA":       {sign(root, domain), false},
		"no URI":         {sign(root, "", isCA), false},
		"two URIs":       {sign(root, domain+" spiffe://example.org", isCA), false},
		"another scheme": {sign(root, "https://example.com", isCA), false},
		"expired":        {sign(root, domain, isCA, expired), false},
	} {
		file := writeFile(t, filepath.Join(t.TempDir(), "ca.pem"), identityPEM(c.cert))
		if _, err := ReadAuthority(file, file, time.Now()); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCheckRenewal(t *testing.T) {
	ca, request := newCA(), []byte("signing request")
	cert := sign(ca, domain+"/relay/r")
	signature := func(key crypto.PrivateKey, digest []byte) []byte {
		return must(ecdsa.SignASN1(rand.Reader, key.(*ecdsa.PrivateKey), digest))
	}
	good, bare := signature(cert.PrivateKey, renewalDigest(request)), sha256.Sum256(request)
	edwards, _ := pem.Decode(must(ca.Issue(Subject{Role: relay, ID: "r"}, make(ed25519.PublicKey, ed25519.PublicKeySize), time.Now(), time.Hour)))
	for name, c := range map[string]struct {
		cert, signature []byte
		ok              bool
	}{
		"valid":                      {cert.Leaf.Raw, good, true},
		"no signature":               {cert.Leaf.Raw, nil, false},
		"signed with another key":    {cert.Leaf.Raw, signature(newKey(), renewalDigest(request)), false},
		"signed for another request": {cert.Leaf.Raw, signature(cert.PrivateKey, renewalDigest([]byte("other"))), false},
		"signed for another purpose": {cert.Leaf.Raw, signature(cert.PrivateKey, bare[:]), false},
		"no certificate":             {nil, good, false},
		"not ECDSA":                  {edwards.Bytes, good, false},
	} {
		if _, err := CheckRenewal(&musterv1.JoinRenewal{Certificate: c.cert, Signature: c.signature}, request); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestParseToken_Refuses(t *testing.T) {
	ca := newCA()
	good := NewToken(ca, []string{"a:1", "b:2"}).String()
	for name, text := range map[string]string{
		"no prefix":           strings.TrimPrefix(good, TokenPrefix),
		"truncated secret":    good[:len(TokenPrefix)+40],
		"not base64":          good + "!",
		"server without port": NewToken(ca, []string{"a:1", "b"}).String(),
	} {
		if _, err := ParseToken(text); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add(NewToken(newCA(), []string{"a:1", "[::1]:2"}).String())
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		if again, err := ParseToken(token.String()); err != nil || !reflect.DeepEqual(again, token) {
			t.Errorf("%+v became %+v, %v", token, again, err)
		}
	})
}

// A directory is used without a token only if it has a valid certificate of this process.
func TestNewKeeper_StoredCertificate(t *testing.T) {
	ca := newCA()
	servers := []string{serveJoin(t, ca, func(*musterv1.JoinResponse) error { return status.Error(codes.PermissionDenied, "no") })}
	good := identityPEM(sign(ca, domain+"/relay/r"))
	for name, c := range map[string]struct {
		identity, authorities []byte
		servers               []string
		token                 string
		ok                    bool
	}{
		"valid":         {good, ca.PEM(), servers, "", true},
		"no servers":    {good, ca.PEM(), nil, "", false},
		"invalid token": {good, ca.PEM(), servers, "mjt-x", false},
		"refused token": {nil, nil, servers, NewToken(ca, nil).String(), false},
		"refused token beside a valid certificate": {good, ca.PEM(), servers, NewToken(ca, nil).String(), true},
		"another id":                      {identityPEM(sign(ca, domain+"/relay/s")), ca.PEM(), servers, "", false},
		"another role":                    {identityPEM(sign(ca, domain+"/server/r")), ca.PEM(), servers, "", false},
		"expired":                         {identityPEM(sign(ca, domain+"/relay/r", expired)), ca.PEM(), servers, "", false},
		"no key":                          {certificatePEM(sign(ca, domain+"/relay/r").Leaf.Raw), ca.PEM(), servers, "", false},
		"empty CA file":                   {good, nil, servers, "", false},
		"empty CA file beside the issuer": {append(slices.Clone(good), ca.PEM()...), nil, servers, "", true},
	} {
		dir := t.TempDir()
		identity, authorities := Files(dir)
		writeFile(t, identity, c.identity)
		writeFile(t, authorities, c.authorities)
		if _, err := NewKeeper(t.Context(), KeeperConfig{Dir: dir, Role: relay, ID: "r", Servers: c.servers, Token: c.token}); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// joinServer is a JoinService that signs whatever it is asked to.
type joinServer struct {
	musterv1.UnimplementedJoinServiceServer
	ca     *Authority
	change func(*musterv1.JoinResponse) error
}

func (s joinServer) Join(_ context.Context, req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	key := must(x509.ParseCertificateRequest(req.GetSigningRequest())).PublicKey
	resp := &musterv1.JoinResponse{Certificate: must(s.ca.Issue(Subject{Role: req.GetRole(), ID: req.GetId()}, key, time.Now(), time.Hour)), Authorities: s.ca.PEM()}
	resp.Cluster = &musterv1.ClusterInfo{AuthoritiesVersion: s.ca.record.GetVersion(), AuthoritiesProof: must(s.ca.Proof())}
	return resp, s.change(resp)
}

func serveJoin(t *testing.T, ca *Authority, change func(*musterv1.JoinResponse) error) string {
	cert, ln := sign(ca, domain+"/server/a"), must(net.Listen("tcp", "127.0.0.1:0"))
	srv := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&cert)))
	musterv1.RegisterJoinServiceServer(srv, joinServer{ca: ca, change: change})
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(ln) })
	t.Cleanup(func() { srv.Stop(); serving.Wait() })
	return ln.Addr().String()
}

func TestKeeper_Renew(t *testing.T) {
	ca := newCA()
	fails := func(code codes.Code) string {
		return serveJoin(t, ca, func(*musterv1.JoinResponse) error { return status.Error(code, "no") })
	}
	signs := fails(codes.OK)
	for name, c := range map[string]struct {
		servers []string
		renewed bool
	}{
		"first server unavailable": {[]string{fails(codes.Unavailable), signs}, true},
		"first server times out":   {[]string{fails(codes.DeadlineExceeded), signs}, true},
		"first server too old":     {[]string{fails(codes.Unimplemented), signs}, true},
		"first server has no CA":   {[]string{fails(codes.FailedPrecondition), signs}, true},
		"first server fails":       {[]string{fails(codes.Internal), signs}, true},
		"first server refuses":     {[]string{fails(codes.PermissionDenied), signs}, false},
		"server of another CA":     {[]string{serveJoin(t, newCA(), func(*musterv1.JoinResponse) error { return nil })}, false},
		"certificate for another key": {[]string{serveJoin(t, ca, func(r *musterv1.JoinResponse) error {
			r.Certificate = certificatePEM(sign(ca, domain+"/relay/r").Leaf.Raw)
			return nil
		})}, false},
		"response without CA": {[]string{serveJoin(t, ca, func(r *musterv1.JoinResponse) error {
			r.Authorities = nil
			return nil
		})}, false},
	} {
		dir := t.TempDir()
		old := must(ca.Provide(dir, Subject{Role: relay, ID: "r"}, time.Now(), time.Hour))
		k := must(NewKeeper(t.Context(), KeeperConfig{Dir: dir, Role: relay, ID: "r", Servers: c.servers}))
		err := k.Renew(t.Context())
		stored, readErr := Read(dir)
		if readErr != nil {
			t.Fatalf("%s: the directory is unusable: %v", name, readErr)
		}
		if (err == nil) != c.renewed || stored.cert.Leaf.Equal(old.cert.Leaf) == c.renewed || !stored.cert.Leaf.Equal(k.Identity().cert.Leaf) {
			t.Errorf("%s: error %v, want renewed %v", name, err, c.renewed)
		}
	}
}

func TestNewKeeper_Source(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newCA()
		offer := func(path string) Offer {
			return Offer{ID: must(url.Parse(domain + path)), Identity: identityPEM(sign(ca, domain+path)), Authorities: ca.PEM()}
		}
		noCA, noURI := offer("/relay/r"), offer("/relay/r")
		noCA.Authorities, noURI.Identity = nil, identityPEM(sign(ca, ""))
		for name, c := range map[string]struct {
			stored string // the id of a certificate on disk
			offers []Offer
			err    error
			ok     bool
		}{
			"one of several":          {offers: []Offer{offer("/relay/s"), offer("/relay/r")}, ok: true},
			"another id":              {offers: []Offer{offer("/relay/s")}},
			"another role":            {offers: []Offer{offer("/server/r")}},
			"no CA":                   {offers: []Offer{noCA}},
			"no URI":                  {offers: []Offer{noURI}},
			"an error":                {offers: []Offer{offer("/relay/r")}, err: errors.New("down")},
			"own certificate on disk": {stored: "r", offers: []Offer{noCA}, ok: true},
			"another's on disk":       {stored: "s"},
		} {
			dir := t.TempDir()
			if c.stored != "" {
				must(ca.Provide(dir, Subject{Role: relay, ID: c.stored}, time.Now(), time.Hour))
			}
			k, err := NewKeeper(t.Context(), KeeperConfig{Dir: dir, Role: relay, ID: "r", Source: func(ctx context.Context, offer func([]Offer, error)) error {
				offer(c.offers, c.err)
				<-ctx.Done()
				return ctx.Err()
			}})
			if (err == nil) != c.ok {
				t.Errorf("%s: %v", name, err)
			} else if _, err := Read(dir); c.ok && (err != nil || k.Identity().Subject().Name() != "relay/r") {
				t.Errorf("%s: uses %+v; on disk: %v", name, k.Identity().Subject(), err)
			}
		}
	})
}
