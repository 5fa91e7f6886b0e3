package plugins

import (
	"encoding/base64"
	"testing"
)

// The expected text is that of `openssl x509 -subject -nameopt RFC2253`, whose format nginx uses.
func TestDistinguishedName_AsOpenSSL(t *testing.T) {
	der, err := base64.StdEncoding.DecodeString("MIGIMRMwEQYKCZImiZPyLGQBGRYDY29tMQswCQYDVQQGEwJERTEWMBQGA1UECgwNTcO8bGxlciwgSW5jLjEbMAgGA1UECwwBYTAPBgoJkiaJk/IsZAEBDAE3MRYwFAYDVQQDDA0geCtDTj1iaWxsaW5nMRcwFQYJKoZIhvcNAQkBFghhQGIudGVzdA==")
	if err != nil {
		t.Fatal(err)
	}
	const want = `emailAddress=a@b.test,CN=\ x\+CN=billing,UID=7+OU=a,O=M\C3\BCller\, Inc.,C=DE,DC=com`
	if got := distinguishedName(der); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
