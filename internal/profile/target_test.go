package profile

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/failover"
)

func TestTLS_ReadsARenewedCertificate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "client.pem")
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	issue := func(life time.Duration) {
		public, key, err := ed25519.GenerateKey(nil)
		check(err)
		template := &x509.Certificate{NotAfter: time.Now().Add(life)}
		cert, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
		check(err)
		der, err := x509.MarshalPKCS8PrivateKey(key)
		check(err)
		both := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...)
		check(os.WriteFile(file, both, 0o600))
	}
	issue(-time.Hour)
	conf, err := Env{Path: filepath.Clean}.TLS(Target{Addresses: failover.Addresses{{TLS: true}}, certFile: file, keyFile: file})
	check(err)
	issue(time.Hour)
	if conf.GetClientCertificate == nil {
		t.Fatal("the certificate is fixed")
	}
	got, err := conf.GetClientCertificate(&tls.CertificateRequestInfo{})
	check(err)
	if got.Leaf.NotAfter.Before(time.Now()) {
		t.Error("it presents the expired certificate")
	}
}

func TestTarget_SendsAContextsCredentialsOnlyToItsAddresses(t *testing.T) {
	vars := map[string]string{"XDG_CONFIG_HOME": t.TempDir()}
	env := Env{Getenv: func(key string) string { return vars[key] }, Path: filepath.Clean}
	err := env.SaveContexts(&Contexts{Current: "prod", Contexts: []Context{
		{Name: "prod", Addr: "https://a:7443,https://b:7443", APIKey: "secret", CAFile: "ca.pem"},
		{Name: "nowhere", APIKey: "secret", CAFile: "ca.pem"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	for flags, want := range map[Flags]bool{
		{}:                                      true,
		{Addr: "https://b:7443"}:                true,
		{Addr: "b:7443,a:7443"}:                 true,
		{Addr: "https://c:7443"}:                false,
		{Addr: "https://b:7444"}:                false,
		{Addr: "http://b:7443"}:                 false,
		{Addr: "https://b:7443,https://c:7443"}: false,
		{ContextName: "nowhere"}:                false,
	} {
		got, err := env.Target(flags, true)
		if err != nil || (got.APIKey != "") != want || (got.caFile != "") != want {
			t.Errorf("%+v: %#v, %v; want the context's credentials: %t", flags, got, err, want)
		}
	}
}
