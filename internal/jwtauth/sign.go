package jwtauth

import (
	"crypto/x509"
	"errors"

	"github.com/go-jose/go-jose/v4"
)

// PrivateKey reads a key in DER, as PKCS #8, PKCS #1 or SEC 1.
func PrivateKey(der []byte) (any, error) {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	return nil, errors.New("not a private key")
}

// Sign returns a token with a header in JSON, whose alg names the algorithm. The key is a secret as []byte, or from PrivateKey.
func Sign(header, payload []byte, key any) (string, error) {
	fields, options := object(header), &jose.SignerOptions{}
	for name, v := range fields {
		options.WithHeader(jose.HeaderKey(name), v)
	}
	if _, has := fields["b64"]; has {
		return "", errors.New("the header b64 is not supported")
	}
	if secret, is := key.([]byte); is {
		key = padded(secret)
	}
	algorithm, _ := fields["alg"].(string)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(algorithm), Key: key}, options)
	if err != nil {
		return "", err
	}
	signed, err := signer.Sign(payload)
	if err != nil {
		return "", err
	}
	return signed.CompactSerialize()
}
