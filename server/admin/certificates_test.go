package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testcert"
)

// secretsIn is a secret manager.
type secretsIn map[string]string

func (s secretsIn) Lookup(_ context.Context, _ string, refs []string) (map[string]string, map[string]error) {
	found := map[string]string{}
	for _, ref := range refs {
		found[ref] = s[ref]
	}
	return found, nil
}

// hold stores a pair, and returns an ssl for NAME.test that refers to it.
func (s secretsIn) hold(name string, p testcert.Pair) string {
	s["$env://"+name+"_cert"], s["$env://"+name+"_key"] = p.Cert, p.Key
	return fmt.Sprintf("{id: %s, snis: [%[1]s.test], cert: $env://%[1]s_cert, key: $env://%[1]s_key}", name)
}

func TestCommit_WarnsOfACertificateForAnotherName(t *testing.T) {
	secrets, other := secretsIn{}, testcert.New(t, time.Hour, "", "other.test")
	secrets.hold("half", other)
	const uncovered = "changes[0].put.ssl.snis: no certificate covers a.test, so clients that verify it cannot connect"
	for ssl, want := range map[string]string{
		"{id: a, snis: [a.test], " + other.Fields("") + "}":                                uncovered,
		fmt.Sprintf("{id: a, snis: [a.test], cert: %q, key: $env://half_key}", other.Cert): uncovered,
		secrets.hold("a", other):     uncovered,
		secrets.hold("other", other): "",
		secrets.hold("late", testcert.New(t, -time.Hour, "", "late.test")): "changes[0].put.ssl.cert: a certificate expired",
	} {
		h := history(t)
		h.svc.cfg.Secrets = secrets
		if got := warningTexts(h.commit(changesOf(t, "ssls: ["+ssl+"]")...).GetWarnings()); got != want {
			t.Errorf("%.60s:\ngot  %s\nwant %s", ssl, got, want)
		}
	}
}

func TestRefreshSecrets_AWorseCertificateWaitsAndDelaysNoOther(t *testing.T) {
	for want, bad := range map[string]testcert.Pair{
		"the new certificate of ssl/a does not cover a.test": testcert.New(t, 9*time.Hour, "", "other.test"),
		"the new certificate of ssl/a expired at":            testcert.New(t, -time.Hour, "", "a.test"),
	} {
		pairs := map[string]testcert.Pair{
			"first": testcert.New(t, time.Hour, "", "*.test"), "bad": bad, "renewed": testcert.New(t, 9*time.Hour, "", "b.test"),
		}
		h, secrets := history(t), secretsIn{}
		h.svc.cfg.Secrets = secrets
		h.commit(changesOf(t, "ssls: ["+secrets.hold("a", pairs["first"])+", "+secrets.hold("b", pairs["first"])+"]")...)

		secrets.hold("a", bad)
		secrets.hold("b", pairs["renewed"])
		for range 2 {
			if err := h.svc.RefreshSecrets(t.Context()); err == nil || !strings.Contains(err.Error(), want) || h.presents(pairs) != "ssl/a=first ssl/b=renewed" {
				t.Errorf("got %s, and %v; want %s", h.presents(pairs), err, want)
			}
		}
		h.ahead.Store(int64(2 * time.Hour))
		if err := h.svc.RefreshSecrets(t.Context()); err != nil || h.presents(pairs) != "ssl/a=bad ssl/b=renewed" {
			t.Errorf("after the first one has expired: %s, %v", h.presents(pairs), err)
		}
	}
}
