package doctor_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/doctor"
)

func claiming(edited time.Duration) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "a", Snis: []string{"a.example"}, Acme: "le", UpdateTime: in(edited).GetSeconds()}}}
}

func withName(state musterv1.AcmeState, reason string, expires *timestamppb.Timestamp, edited time.Duration) *doctor.Facts {
	f := healthy()
	f.Ssls = map[string][]*musterv1.Resource{"shop": {claiming(edited)}}
	f.AcmeNames = []*musterv1.AcmeName{{
		Group: "shop", Issuer: "le", Name: "a.example", Ssl: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SSL, Id: "a"}, State: state, Reason: reason, ExpiresAt: expires,
	}}
	return f
}

func acmeFindings(t *testing.T, f *doctor.Facts) string {
	t.Helper()
	return strings.Join(slices.DeleteFunc(actionable(t, f), func(line string) bool { return !strings.Contains(line, " acme: ") }), "\n")
}

func TestDiagnose_AcmeNames(t *testing.T) {
	const pending, failing = musterv1.AcmeState_ACME_STATE_PENDING, musterv1.AcmeState_ACME_STATE_FAILING
	for _, c := range []struct {
		facts *doctor.Facts
		want  string
	}{
		{withName(musterv1.AcmeState_ACME_STATE_ISSUED, "", in(30*day), -day), ""},
		{withName(pending, "", nil, -time.Minute), ""},
		{withName(pending, "no data plane", nil, -time.Hour), "WARNING acme: 1 name (a.example) pending at issuer le for more than 10 minutes: no data plane"},
		{withName(failing, "CAA 100%", nil, 0), "FAILURE acme: 1 name (a.example) failing at issuer le, with only a self-signed certificate: CAA 100%"},
		{withName(failing, "CAA", in(29*day), 0), "WARNING acme: 1 name (a.example) failing at issuer le, with a certificate for 29 days more: CAA"},
		{withName(musterv1.AcmeState_ACME_STATE_EXPIRED, "CAA", in(-3*day), 0), "FAILURE acme: 1 name (a.example) expired 3 days ago, and not renewed by issuer le: CAA"},
	} {
		if got := acmeFindings(t, c.facts); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestDiagnose_AnExpiringAcmeCertificateHasItsOwnAdvice(t *testing.T) {
	f := withName(musterv1.AcmeState_ACME_STATE_FAILING, "CAA", in(day), 0)
	f.Expirations = []*musterv1.Expiration{{Kind: "stored_certificate", Group: "shop", Name: "ssl/a", Object: f.AcmeNames[0].GetSsl(), WarningAt: in(-day), ExpiresAt: in(day)}}
	if findings := doctor.Diagnose(f).GetFindings(); !slices.ContainsFunc(findings, func(found *musterv1.Finding) bool {
		return found.GetCheck() == "expiry" && strings.Contains(found.GetAction(), "muster acme status -g shop")
	}) {
		t.Errorf("got %v", findings)
	}
}

// renewedGroup returns a group whose revisions each have a new certificate of 90 days, from these times.
func renewedGroup(t *testing.T, historyLimit uint32, issued ...time.Duration) *state.Group {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	st, res := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{
		CreateGroup: &musterv1.Group{Id: "shop", Name: "shop", Level: state.GroupLevel, HistoryLimit: historyLimit},
	}})
	for _, at := range issued {
		template := &x509.Certificate{DNSNames: []string{"a.example"}, NotBefore: in(at).AsTime(), NotAfter: in(at + 90*day).AsTime()}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil || res.Err != nil {
			t.Fatal(err, res.Err)
		}
		secret := claim.Secret{Source: claim.Issued, Cert: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))}
		st, res = st.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "shop", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: claiming(0)}}},
			Secrets: map[string]string{claim.Claim{Issuer: "le", Name: "a.example"}.Ref(): secret.Encode()},
		}}})
	}
	g, _ := st.Group("shop")
	return g
}

func TestDiagnose_NamesOfflineSitesThatLackARenewal(t *testing.T) {
	const lost, stopped = musterv1.OfflineReason_OFFLINE_REASON_LOST, musterv1.OfflineReason_OFFLINE_REASON_STOPPED
	const lacks = " offline without a renewed certificate; the old one "
	for _, c := range []struct {
		name     string
		group    *state.Group
		lastSeen time.Duration
		reason   musterv1.OfflineReason
		want     string
	}{
		{"nothing was renewed", renewedGroup(t, 10, -50*day), -5 * day, lost, ""},
		{"it was stopped", renewedGroup(t, 10, -70*day, -10*day), -20 * day, stopped, ""},
		{"one renewal", renewedGroup(t, 10, -70*day, -10*day), -20 * day, lost, "WARNING acme: 1 SITE" + lacks + "expires at 2030-01-21T00:00:00Z, in 20 days"},
		{"two renewals", renewedGroup(t, 10, -130*day, -70*day, -10*day), -80 * day, lost, "FAILURE acme: 1 SITE" + lacks + "expired 40 days ago"},
		{"the history has lost it", renewedGroup(t, 1, -130*day, -70*day, -10*day), -80 * day, lost, "WARNING acme: 1 SITE" + lacks + "may expire from 2029-11-10T19:12:00Z, or earlier if its renewal was overdue"},
	} {
		f := withName(musterv1.AcmeState_ACME_STATE_ISSUED, "", in(80*day), 0)
		offline(f, c.reason)
		f.Groups, f.Fleet.DataPlanes[0].Revision, f.Fleet.DataPlanes[0].LastSeen = []*state.Group{c.group}, 1, in(c.lastSeen)
		f.Relays = map[string][]*musterv1.Relay{"shop": {{Id: "site", ServedRevision: 1, LastSeen: in(c.lastSeen), OfflineReason: c.reason}}}
		want := strings.TrimSpace(strings.Replace(c.want, "SITE", "relay (site)", 1) + "\n" + strings.Replace(c.want, "SITE", "data plane (gw)", 1))
		if got := acmeFindings(t, f); got != want {
			t.Errorf("%s: got %q, want %q", c.name, got, want)
		}
	}
}
