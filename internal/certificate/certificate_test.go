package certificate_test

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func sslOf(snis string, certs ...string) *musterv1.Ssl {
	return &musterv1.Ssl{Snis: strings.Fields(snis), Cert: certs[0], Certs: certs[1:]}
}

// The expected values are those of RFC 9525, sections 2 and 6.3.
func TestUncovered(t *testing.T) {
	for _, c := range []struct{ certificates, snis, want string }{
		{"shop.test", "shop.test SHOP.test *", ""},
		{"other.test", "shop.test", "shop.test"},
		{"*.shop.test", "a.shop.test *.shop.test", ""},
		{"*.shop.test", "shop.test a.b.shop.test *.b.shop.test", "shop.test a.b.shop.test *.b.shop.test"},
		{"a.shop.test", "*.shop.test", "*.shop.test"},
		{"a*.shop.test", "ab.shop.test", "ab.shop.test"},
		{"a.test; b.test", "a.test b.test c.test", "c.test"},
		{"", "common.test", "common.test"},
	} {
		var certs []string
		for names := range strings.SplitSeq(c.certificates, ";") {
			certs = append(certs, testcert.New(t, time.Hour, "common.test", strings.Fields(names)...).Cert)
		}
		if got := strings.Join(certificate.Uncovered(sslOf(c.snis, certs...)), " "); got != c.want {
			t.Errorf("%q for %q: got %q, want %q", c.certificates, c.snis, got, c.want)
		}
	}
}

func TestUncovered_Exemptions(t *testing.T) {
	other := testcert.New(t, time.Hour, "other", "other.test").Cert
	client, disabled := sslOf("shop.test", other), sslOf("shop.test", other)
	client.Type, disabled.Status = "client", new(int32(0))
	for name, ssl := range map[string]*musterv1.Ssl{
		"client": client, "disabled": disabled, "none": nil, "unresolved": sslOf("shop.test", other, "$env://CERT"),
		"an intermediate's name does not matter": sslOf("other.test", other+testcert.New(t, time.Hour, "ca", "ca.test").Cert),
	} {
		if got := certificate.Uncovered(ssl); len(got) > 0 {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestRegression(t *testing.T) {
	valid := func(names ...string) string { return testcert.New(t, 48*time.Hour, "", names...).Cert }
	ending := testcert.New(t, time.Hour, "", "a.test").Cert
	expired := func(names ...string) string { return testcert.New(t, -time.Hour, "", names...).Cert }
	oldRoot := expired("root.test")
	ssl := func(certs ...string) *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: sslOf("a.test b.test", certs...)}}
	}
	upstream := func(cert string) *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Tls: &musterv1.UpstreamTls{ClientCert: cert}}}}
	}
	for name, c := range map[string]struct {
		previous, next *musterv1.Resource
		want           string
	}{
		"a renewal":                     {ssl(valid("a.test", "b.test")), ssl(valid("*.test")), ""},
		"a lost name":                   {ssl(valid("a.test", "b.test")), ssl(valid("a.test")), "does not cover b.test"},
		"a name that was never covered": {ssl(valid("a.test")), ssl(valid("a.test")), ""},
		"a name that moves":             {ssl(valid("a.test"), valid("b.test")), ssl(valid("b.test"), valid("a.test")), ""},
		"expired":                       {ssl(valid("a.test")), ssl(expired("a.test")), "expired at"},
		"one of two expired":            {ssl(expired("a.test"), valid("b.test")), ssl(valid("a.test"), expired("b.test")), "expired at"},
		"an expired intermediate":       {ssl(valid("a.test")), ssl(valid("a.test") + oldRoot), "expired at"},
		"an expired intermediate on the last day": {ssl(ending), ssl(valid("a.test") + oldRoot), ""},
		"only the expired one of two stays":       {ssl(valid("a.test"), oldRoot), ssl(oldRoot), "expired at"},
		"the same expired intermediate":           {ssl(valid("a.test") + oldRoot), ssl(valid("a.test") + oldRoot), ""},
		"after the previous one expired":          {ssl(expired("a.test")), ssl(expired("other.test")), ""},
		"after the previous one was gone":         {ssl("$env://CERT"), ssl(expired("other.test")), ""},
		"an expired client certificate":           {upstream(valid("a.test")), upstream(expired("a.test")), "expired at"},
		"another client certificate":              {upstream(valid("a.test")), upstream(valid("b.test")), ""},
	} {
		if got := certificate.Regression(c.previous, c.next, time.Now()); !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRegression_ACertificateThatIsNotValidYet(t *testing.T) {
	ssl := func(cert string) *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: sslOf("a.test", cert)}}
	}
	previous, next := ssl(testcert.New(t, time.Hour, "", "a.test").Cert), ssl(testcert.New(t, 2*time.Hour, "", "a.test").Cert)
	if got := certificate.Regression(previous, next, time.Now().AddDate(-1, 0, -1)); !strings.HasPrefix(got, "is not valid before") {
		t.Errorf("got %q", got)
	}
}
