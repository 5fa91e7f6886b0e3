package acme

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/testcert"
)

const (
	stagingURL = "https://acme-staging-v02.api.letsencrypt.org/directory"
	spared     = "x.test FAILING: the issuer is a staging CA"
)

func TestIsStaging(t *testing.T) {
	for url, want := range map[string]bool{
		stagingURL: true,
		"https://ACME-staging-v02.api.letsencrypt.org.:443/directory": true,
		"https://dv.acme-v02.test-api.pki.goog/directory":             true,
		"https://api.test4.buypass.no/acme/directory":                 true,
		"https://acme-try.ssl.com/sslcom-dv-ecc":                      true,
		"https://acme-v02.api.letsencrypt.org/directory":              false,
		"https://dv.acme-v02.api.pki.goog/directory":                  false,
		"https://ca.staging.example.com/directory":                    false,
	} {
		if isStaging(url) != want {
			t.Errorf("%s: want %t", url, want)
		}
	}
}

func TestStaging_ServesAndRenewsANameWithoutACertificate(t *testing.T) {
	s := newSimulation(t, "g")
	s.issuers["ca"].URL = stagingURL
	s.claim("g", "x.test")
	s.settle()
	s.wantStatus("g", "x.test ISSUED: the certificate is from a staging CA")
	s.run(62*day, day)
	if s.secret("g", "x.test").Cert != s.orders[1].chain {
		t.Error("the renewal is not served")
	}
	s.issuers["ca"].URL = firstURL
	s.settle()
	if s.secret("g", "x.test").Cert != s.orders[2].chain {
		t.Error("the production certificate is not served")
	}
}

func TestStaging_ReplacesNoInheritedCertificate(t *testing.T) {
	own := testcert.New(t, 20*365*day, "", "x.test")
	s := newSimulation(t, "g", "trial")
	s.issuers["ca"].URL = stagingURL
	s.commit("g", "ssls: [{id: s, snis: [x.test], "+own.Fields("")+"}]")
	s.claim("g", "x.test")
	s.claim("trial", "x.test")
	s.run(70*day, day)
	s.wantStatus("trial", "x.test ISSUED")
	s.wantStatus("g", spared)
	if s.secret("g", "x.test").Cert != own.Cert {
		t.Error("the valid certificate is replaced")
	}
	s.issuers["ca"].URL = firstURL
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
}

func TestStaging_ReplacesNothingWhenADisabledSSLReturns(t *testing.T) {
	own := testcert.New(t, 20*365*day, "", "x.test")
	s := newSimulation(t, "g")
	s.issuers["ca"].URL = stagingURL
	s.claim("g", "x.test")
	s.settle()
	s.commit("g", "ssls: [{id: s, snis: [x.test], acme: ca, status: 0}]")
	s.commit("g", "ssls: [{id: own, snis: [x.test], "+own.Fields("")+"}]")
	s.commit("g", "ssls: [{id: s, snis: [x.test], acme: ca}, {id: own, snis: [x.test], status: 0, "+own.Fields("")+"}]")
	s.settle()
	if s.secret("g", "x.test").Cert != own.Cert {
		t.Error("the valid certificate is replaced")
	}
}

func TestStaging_AChangedURLKeepsTheCertificateUntilItExpires(t *testing.T) {
	s := issuedSimulation(t)
	held := s.secret("g", "x.test")
	for _, url := range []string{stagingURL, "https://api.test4.buypass.no/acme/directory"} {
		s.issuers["ca"].URL = url
		s.run(day, time.Hour)
		s.wantStatus("g", spared)
	}
	if err := s.manager.Renew(t.Context(), "g", claim.Claim{Issuer: "ca", Name: "x.test"}); err == nil || !strings.Contains(err.Error(), "staging") {
		t.Errorf("renew: %v", err)
	}
	s.issuers["ca"].URL = firstURL
	s.settle()
	s.wantStatus("g", "x.test ISSUED")

	s.issuers["ca"].URL = stagingURL
	s.run(87*day, day)
	s.wantOrders(1)
	if s.secret("g", "x.test") != held {
		t.Error("the valid certificate is replaced")
	}
	s.run(2*day, time.Hour)
	s.wantStatus("g", "x.test ISSUED: the certificate is from a staging CA")
}

// A leader of 0.6 empties the record when the url changes.
func TestStaging_ReplacesNoCertificateWhoseRecordIsGone(t *testing.T) {
	s := issuedSimulation(t)
	held := s.secret("g", "x.test")
	if err := s.manager.write(t.Context(), deletion(s.State().ACMERecord("ca", "x.test"))); err != nil {
		t.Fatal(err)
	}
	s.issuers["ca"].URL = stagingURL
	s.settle()
	s.wantOrders(2)
	s.wantStatus("g", spared)
	if s.secret("g", "x.test") != held {
		t.Error("the valid certificate is replaced")
	}
}
