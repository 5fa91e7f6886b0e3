package jwtauth

import (
	"crypto"
	"crypto/hmac"
	"crypto/rsa"
	"crypto/sha256"
)

// signedDespiteHeader verifies a token whose header go-jose cannot read, such as those with PEM in x5c
// that APISIX used to issue, or with a number as kid. Only HS256 and RS256 are accepted.
func signedDespiteHeader(input, signature []byte, algorithm string, key any) bool {
	switch key := key.(type) {
	case []byte:
		mac := hmac.New(sha256.New, key)
		mac.Write(input)
		return algorithm == "HS256" && hmac.Equal(mac.Sum(nil), signature)
	case *rsa.PublicKey:
		sum := sha256.Sum256(input)
		return algorithm == "RS256" && rsa.VerifyPKCS1v15(key, crypto.SHA256, sum[:], signature) == nil
	}
	return false
}
