package openid

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"fmt"
	"testing"
)

func TestParseKeys_AcceptsWhatEnvoyAccepts(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	n := base64.RawURLEncoding.EncodeToString(key.N.Bytes())
	for name, members := range map[string]string{
		"a padded modulus":          `"n": "` + n + `=="`,
		"a padded thumbprint":       `"n": "` + n + `", "x5t": "AAAAAAAAAAAAAAAAAAAAAAAAAAA="`,
		"a thumbprint with colons":  `"n": "` + n + `", "x5t#S256": "AB:CD"`,
		"an unreadable certificate": `"n": "` + n + `", "x5c": ["AAAA"]`,
	} {
		keys, err := ParseKeys([]byte(fmt.Sprintf(`{"keys": [null, 1, {"kty": "RSA", "e": "AQAB", %s}]}`, members)))
		if err != nil || len(keys) != 1 || !key.PublicKey.Equal(keys[0].Key) {
			t.Errorf("%s: %d keys, %v", name, len(keys), err)
		}
	}
}
