package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/acme"
)

// withIssuers returns [history] with the issuers ca and dns for all groups, and the issuer hidden for none.
func withIssuers(t *testing.T, texts ...string) *harness {
	t.Helper()
	h := history(t, texts...)
	issuers := acme.Issuers{
		"ca":     {Names: []string{"example.com", "*.TEST"}, MaxNames: 3, Serves: func(string) bool { return true }},
		"dns":    {Names: []string{"*.test"}, DNSCommand: "update", Serves: func(string) bool { return true }},
		"hidden": {Names: []string{"*"}, Serves: func(string) bool { return false }},
	}
	h.svc.cfg.Secrets = secretsIn{}
	h.svc.cfg.ACME = acme.New(acme.Config{Store: h.store, Fleet: h.fleet, Now: time.Now, Issuers: func() (acme.Issuers, error) { return issuers, nil }})
	return h
}

func TestListAcmeNames_NamesOnlyTheGroupsIssuers(t *testing.T) {
	service := acmeService{s: withIssuers(t).svc}
	for group, want := range map[string][]string{"g": {"ca", "dns"}, "": nil} {
		resp, err := service.ListAcmeNames(t.Context(), &musterv1.ListAcmeNamesRequest{Group: group})
		if err != nil || !slices.Equal(resp.GetIssuers(), want) {
			t.Errorf("group %q has the issuers %q, %v; want %q", group, resp.GetIssuers(), err, want)
		}
	}
}

// issue gives group g a certificate for a name, as the leader does.
func (h *harness) issue(name string, p testcert.Pair) {
	h.t.Helper()
	secret := claim.Secret{Source: claim.Issued, Cert: p.Cert, Key: p.Key}
	if err := h.svc.DeliverCertificates(h.t.Context(), "g", map[string]string{claim.Claim{Issuer: "ca", Name: name}.Ref(): secret.Encode()}); err != nil {
		h.t.Fatal(err)
	}
}

func TestCommit_RefusesClaims(t *testing.T) {
	for fields, want := range map[string]string{
		"acme: le, snis: [a.test, b.test]":                                "acme: the servers have no issuer le for this group",
		"acme: hidden, snis: [a.test]":                                    "acme: the servers have no issuer hidden for this group",
		"acme: acme/ca, snis: [a.test]":                                   `acme: "acme/ca" is not the name of an issuer`,
		"acme: ca, snis: [www.example.com]":                               "acme: the issuer ca does not allow the name www.example.com",
		"acme: ca, snis: [notexample.com]":                                "acme: the issuer ca does not allow the name notexample.com",
		"acme: ca, snis: ['*.a.test']":                                    "acme: the wildcard *.a.test needs DNS-01",
		"acme: ca, snis: ['*']":                                           "snis[0]: acme obtains certificates only for DNS names",
		"acme: ca, snis: [192.0.2.1]":                                     "snis[0]: acme obtains certificates only for DNS names",
		"acme: ca, snis: [a.test], type: client":                          "acme: an ssl of type client cannot have acme",
		"acme: ca, type: listener":                                        "snis: acme needs the names",
		"acme: ca, snis: [a.test], key: $env://KEY":                       "acme: an ssl has either acme or its own certificates",
		"acme: ca, snis: [a.test, b.test, c.test, d.test]":                "snis: the issuer ca allows a group 3 names",
		"snis: [a.test], cert: $acme://ca/a.test, key: $acme://ca/a.test": "cert: this is not a PEM certificate",
	} {
		h := withIssuers(t)
		_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: changesOf(t, "ssls: [{id: s, "+fields+"}]")})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "changes[0].put.ssl."+want) {
			t.Errorf("%s:\ngot  %v\nwant %s", fields, err, want)
		}
	}
}

func TestCommit_AClaimInheritsWhatWasServed(t *testing.T) {
	pairs := map[string]testcert.Pair{
		"own": testcert.New(t, time.Hour, "", "a.test"), "wild": testcert.New(t, time.Hour, "", "*.test"), "expired": testcert.New(t, -time.Hour, "", "a.test"),
	}
	ssl := func(id, pair, fields string) string {
		return fmt.Sprintf("{id: %s, %s, %s}", id, pairs[pair].Fields(""), fields)
	}
	for name, c := range map[string]struct{ before, want string }{
		"its own":          {ssl("s", "own", "snis: [a.test]") + ", " + ssl("w", "wild", "snis: ['*.test']"), "ssl/s=own ssl/w=wild"},
		"a wildcard":       {ssl("s", "expired", "snis: [a.test]") + ", " + ssl("w", "wild", "snis: ['*.test']"), "ssl/s=wild ssl/w=wild"},
		"the default":      {ssl("w", "wild", "snis: ['*']"), "ssl/s=wild ssl/w=wild"},
		"not for the name": {ssl("w", "wild", "snis: [b.test]"), "ssl/w=wild"},
		"disabled":         {ssl("w", "wild", "snis: ['*'], status: 0"), "ssl/w=wild"},
		"a client's":       {ssl("w", "wild", "type: client"), "ssl/w=wild"},
	} {
		h := withIssuers(t, "ssls: ["+c.before+"]")
		warnings := warningTexts(h.commit(changesOf(t, "ssls: [{id: s, acme: ca, snis: [a.test]}]")...).GetWarnings())
		want := "a self-signed one is served"
		if strings.HasPrefix(c.want, "ssl/s") {
			want = "the current one stays"
		}
		if got := h.presents(pairs); got != c.want || !strings.HasSuffix(warnings, want) {
			t.Errorf("%s: %s, with the warning %q; want %s", name, got, warnings, c.want)
		}
	}
}

func TestCommit_AnEarlierClaimDoesNotSpoilASwitch(t *testing.T) {
	pairs := map[string]testcert.Pair{"own": testcert.New(t, time.Hour, "", "a.test")}
	for text, want := range map[string]string{
		"ssls: [{id: files, acme: ca, snis: [a.test]}]":            "ssl/early=own ssl/files=own",
		"-ssl/files ssls: [{id: early, acme: ca, snis: [a.test]}]": "ssl/early=own",
	} {
		h := withIssuers(t)
		h.commit(changesOf(t, "ssls: [{id: early, acme: ca, snis: [a.test], status: 0}]")...)
		h.commit(changesOf(t, "ssls: [{id: files, snis: [a.test], "+pairs["own"].Fields("")+"}]")...)
		h.commit(changesOf(t, text)...)
		if h.presents(pairs) != want {
			t.Errorf("%s: %s", text, h.presents(pairs))
		}
	}
}

func TestCommit_AWildcardInheritsACertificateOfSingleNames(t *testing.T) {
	pairs := map[string]testcert.Pair{"own": testcert.New(t, time.Hour, "", "a.w.test")}
	h := withIssuers(t, "ssls: [{id: s, snis: ['*.w.test'], "+pairs["own"].Fields("")+"}]")
	h.commit(changesOf(t, "ssls: [{id: s, acme: dns, snis: ['*.w.test']}]")...)
	if h.presents(pairs) != "ssl/s=own" {
		t.Error("a.w.test has lost its certificate")
	}
}

func TestCommit_KeepsACertificateThatArrivesAfterTheLookup(t *testing.T) {
	pairs := map[string]testcert.Pair{"new": testcert.New(t, time.Hour, "", "a.test")}
	h := withIssuers(t)
	h.commit(changesOf(t, "ssls: [{id: first, acme: ca, snis: [a.test], status: 0}]")...)
	h.store.before = func(f *fakeStore) {
		secret := claim.Secret{Source: claim.Issued, Cert: pairs["new"].Cert, Key: pairs["new"].Key}
		f.commit(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Secrets: map[string]string{claim.Prefix + "ca/a.test": secret.Encode()},
		}}})
	}
	h.commit(changesOf(t, "ssls: [{id: second, acme: ca, snis: [a.test]}]")...)
	if h.presents(pairs) != "ssl/first=new ssl/second=new" {
		t.Errorf("got %q", h.presents(pairs))
	}
}

func TestRollback_KeepsTheIssuerInPlaceOfAnExpiredCertificate(t *testing.T) {
	pairs := map[string]testcert.Pair{"old": testcert.New(t, -time.Hour, "", "a.test"), "new": testcert.New(t, time.Hour, "", "a.test")}
	h := withIssuers(t, "ssls: [{id: s, snis: [a.test, retired.example, '*'], desc: first, "+pairs["old"].Fields("")+"}]")
	h.commit(changesOf(t, "ssls: [{id: s, acme: ca, snis: [a.test]}]")...)
	h.issue("a.test", pairs["new"])
	warnings, err := h.rollBack()
	if err != nil || h.presents(pairs) != "ssl/s=new" || !strings.Contains(warnings, "from the issuer ca, and only for the names that have one today") {
		t.Errorf("%s, %q, %v", h.presents(pairs), warnings, err)
	}
	for e := range h.current().View().Entries() {
		if ssl := e.Resource.GetSsl(); ssl.GetKey() != "" || ssl.GetAcme() != "ca" || ssl.GetDesc() != "first" {
			t.Errorf("stored: %v", ssl)
		}
	}
}

func TestRefreshSecrets_LeavesClaimsAlone(t *testing.T) {
	h := withIssuers(t)
	revision := h.commit(changesOf(t, "ssls: [{id: s, acme: ca, snis: [a.test]}]")...).GetRevision()
	if err := h.svc.RefreshSecrets(t.Context()); err != nil || h.current().Revision() != revision {
		t.Errorf("revision %d, %v", h.current().Revision(), err)
	}
}

func TestExportAcmeSsls_CanBeAppliedAndServesTheSame(t *testing.T) {
	old, issued := testcert.New(t, time.Hour, "", "a.test", "b.test"), testcert.New(t, time.Hour, "", "b.test")
	h := withIssuers(t, "ssls: [{id: s, snis: [a.test, b.test], "+old.Fields("")+"}]")
	h.commit(changesOf(t, "ssls: [{id: s, acme: ca, snis: [a.test, b.test, c.test]}]")...)
	h.issue("b.test", issued)
	resp, err := musterv1.NewAcmeServiceClient(h.conn).ExportAcmeSsls(h.as(adminKey), &musterv1.ExportAcmeSslsRequest{Group: "g"})
	if err != nil || len(resp.GetSsls()) != 1 || !slices.Equal(resp.GetSelfSignedNames(), []string{"c.test"}) {
		t.Fatal(resp.GetSelfSignedNames(), err)
	}
	if ssl := resp.GetSsls()[0].GetSsl(); ssl.GetCert() != issued.Cert || len(ssl.GetCerts()) != 2 || ssl.GetCerts()[1] != old.Cert {
		t.Error("the inherited certificate, which covers b.test too, is not the last")
	}
	h.commit(put(resp.GetSsls()[0]))
	if h.current().View().HasClaims() {
		t.Error("the group still has claims")
	}
}

func TestAcmeService_TenantsAndOwners(t *testing.T) {
	h := withIssuers(t)
	h.group("alpha")
	client := musterv1.NewAcmeServiceClient(h.conn)
	for group, text := range map[string]string{"g": "snis: [g.test]", "alpha": "snis: [a.test], labels: {muster/owner: platform}"} {
		req := &musterv1.CommitRequest{Group: group, Changes: changesOf(t, "ssls: [{id: s, acme: ca, "+text+"}]")}
		if group == "alpha" {
			req.Owner = "platform"
		}
		if _, err := h.admin.Commit(h.as(adminKey), req); err != nil {
			t.Fatal(err)
		}
	}
	tenant := h.as(personToken)
	if resp, err := client.ListAcmeNames(tenant, &musterv1.ListAcmeNamesRequest{}); err != nil || len(resp.GetNames()) != 1 || resp.GetNames()[0].GetName() != "a.test" {
		t.Errorf("the tenant sees %v, %v", resp, err)
	}
	for _, c := range []struct {
		req  *musterv1.RenewAcmeNameRequest
		want codes.Code
	}{
		{&musterv1.RenewAcmeNameRequest{Group: "g", Name: "g.test"}, codes.NotFound},
		{&musterv1.RenewAcmeNameRequest{Group: "alpha", Name: "g.test"}, codes.NotFound},
		{&musterv1.RenewAcmeNameRequest{Group: "alpha", Name: "a.test"}, codes.PermissionDenied},
		{&musterv1.RenewAcmeNameRequest{Group: "alpha", Name: "a.test", Owner: "platform"}, codes.PermissionDenied},
	} {
		if _, err := client.RenewAcmeName(tenant, c.req); status.Code(err) != c.want {
			t.Errorf("%v: %v", c.req, err)
		}
	}
	if _, err := client.RenewAcmeName(h.as(editorKey), &musterv1.RenewAcmeNameRequest{Group: "alpha", Name: "A.test", Owner: "platform"}); err != nil {
		t.Error(err)
	}
}
