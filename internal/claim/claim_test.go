package claim

import (
	"fmt"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The references and the texts are stored, so they must not change.
func TestFill_ReadsStoredSecrets(t *testing.T) {
	stored := map[string]string{
		"$acme://le/a.test": "inherited\x00print\x00cert-a\x00key-a",
		"$acme://le/b.test": "issued\x00print\x00cert-b\x00key-b",
		"$acme://le/c.test": "self-signed\x00\x00cert-c\x00key-c",
	}
	lookUp := func(ref string) (string, bool) { return stored[ref], true }
	ssl := &musterv1.Ssl{Acme: "le", Snis: []string{"a.test", "B.test", "c.test"}}
	for _, c := range Of(ssl) {
		if got := c.Secret(lookUp).Encode(); got != stored[c.Ref()] {
			t.Errorf("%v is written as %q", c, got)
		}
	}
	Fill(ssl, lookUp)
	const want = "[B.test c.test a.test] cert-b [cert-c cert-a] key-b [key-c key-a]\n"
	if got := fmt.Sprintln(ssl.GetSnis(), ssl.GetCert(), ssl.GetCerts(), ssl.GetKey(), ssl.GetKeys()); got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}
