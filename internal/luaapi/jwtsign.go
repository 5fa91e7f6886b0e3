package luaapi

import (
	"crypto/rsa"
	"encoding/base64"
	"encoding/pem"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/jwtauth"
	"github.com/musterhq/muster/internal/lua"
)

// maxPrivateKey is enough for RSA with 4096 bits, in DER.
const maxPrivateKey = 2500

var signingAlgorithms = strings.Fields("HS256 HS384 HS512 RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 ES512 EdDSA")

// refuseToSign throws a table, as lua-resty-jwt does. It also logs the reason, which an uncaught table would not show.
func (r *Request) refuseToSign(reason string) {
	r.log(levelWarning, values{"jwt:sign failed: ", reason})
	r.s.Throw(r.table("reason", reason))
}

// signJWT is (self, key, token).
func signJWT(r *Request, args values) values {
	token := r.s.CheckTable(args, 2)
	header := r.s.Index(token, "header")
	switch kind := r.s.Index(header, "typ"); {
	case kind == "JWE" || lua.Truthy(r.s.Index(header, "enc")):
		r.unsupported("an encrypted token")
	case kind != nil && kind != "JWT":
		r.refuseToSign("invalid typ: " + r.s.ToString(kind))
	}
	encodedHeader, payload := r.tokenPart(token, "header"), r.tokenPart(token, "payload")
	algorithm := r.text(values{r.s.Index(header, "alg")}, 0)
	if !slices.Contains(signingAlgorithms, algorithm) {
		r.refuseToSign("unsupported alg: " + algorithm)
	}
	r.s.Step(500 + 8*len(encodedHeader) + len(payload))
	r.s.Alloc(4096 + 64*len(encodedHeader) + 8*len(payload))
	signed, err := jwtauth.Sign(encodedHeader, payload, r.signingKey(args[1], algorithm))
	if err != nil {
		r.refuseToSign("signer error: " + err.Error())
	}
	return values{signed}
}

// tokenPart prefers the raw form that load_jwt leaves, as lua-resty-jwt does.
func (r *Request) tokenPart(token *lua.Table, name string) []byte {
	if raw := r.s.Index(token, "raw_"+name); raw != nil {
		text, ok := r.decodeBase64(base64.RawURLEncoding, r.text(values{raw}, 0)).(string)
		if !ok {
			r.refuseToSign("invalid raw_" + name)
		}
		return r.appendText(nil, text)
	}
	part := r.s.Index(token, name)
	if part == nil {
		r.refuseToSign("missing part " + name)
	}
	if _, is := part.(*lua.Table); is {
		return r.appendJSON(nil, part, 0)
	}
	return r.appendText(nil, r.s.ToString(part))
}

// signingKey also charges for the signature. It refuses the secrets that verify does.
func (r *Request) signingKey(v lua.Value, algorithm string) any {
	text, isText := r.jwtKey(v)
	isSecret := strings.HasPrefix(algorithm, "HS")
	r.s.Step(len(text))
	r.s.Alloc(4 * len(text))
	switch {
	case !isText:
		r.refuseToSign(badSecretType)
	case text == "":
		r.refuseToSign("the key is empty")
	case strings.Contains(text, "-----BEGIN") == isSecret:
		r.refuseToSign(keyMismatch)
	case isSecret:
		return []byte(text)
	}
	block, rest := pem.Decode([]byte(text))
	if block != nil && block.Type == "EC PARAMETERS" { // openssl ecparam writes them before the key
		block, _ = pem.Decode(rest)
	}
	if block == nil || len(block.Bytes) > maxPrivateKey {
		r.refuseToSign("signer error: the key must be a private key in PEM, of at most 4096 bits")
	}
	cube := func(n int) int { return n * n * n }
	r.s.Step(20_000)
	r.s.Alloc(128 << 10)
	key, err := jwtauth.PrivateKey(block.Bytes)
	if err != nil {
		r.s.Step(cube(len(block.Bytes)/2) / 256) // the check of the largest prime that fits
		r.refuseToSign("signer error: " + err.Error())
	}
	if private, is := key.(*rsa.PrivateKey); is {
		r.s.Step(cube(private.Size()) / 256 * (len(private.Primes) - 1) * (len(private.Primes) - 1))
	} else if algorithm == "ES384" || algorithm == "ES512" {
		r.s.Step(100_000)
	}
	return key
}
