package jwtauth

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// maxDepth is how deeply arrays and objects may nest, as in APISIX.
const maxDepth = 1000

// The parts of a token.
const (
	headerPart = iota
	claimsPart
	signaturePart
	parts
)

// part decodes a part of a token. It is nil unless the token is well-formed. A part has only one encoding.
func part(token string, i int) []byte {
	all := strings.SplitN(token, ".", parts+1)
	if len(all) != parts || strings.ContainsAny(token, "\r\n") { // package base64 skips these
		return nil
	}
	decoded, err := base64.RawURLEncoding.Strict().DecodeString(all[i])
	if err != nil {
		return nil
	}
	return decoded
}

// object decodes a JSON object, or returns nil. Of duplicate names the last counts (RFC 7519, section 4).
func object(text []byte) map[string]any {
	var fields map[string]any
	if json.Unmarshal(text, &fields) != nil || depth(fields) > maxDepth {
		return nil
	}
	return fields
}

func depth(value any) (below int) {
	switch value := value.(type) {
	case map[string]any:
		for _, v := range value {
			below = max(below, depth(v))
		}
	case []any:
		for _, v := range value {
			below = max(below, depth(v))
		}
	default:
		return 0
	}
	return below + 1
}

// Claims returns the claims of a token without verifying it, nil if it is malformed.
func Claims(token string) map[string]any { return object(part(token, claimsPart)) }

// Timely reports whether the claims exp and nbf allow a time, give or take grace. Both are in seconds.
// A claim may be missing.
func Timely(claims map[string]any, now, grace float64) bool {
	holds := func(name string, allows func(float64) bool) bool {
		claim, present := claims[name]
		seconds, number := claim.(float64)
		return (number && allows(seconds)) || !present
	}
	return holds("exp", func(ends float64) bool { return now < ends+grace }) &&
		holds("nbf", func(begins float64) bool { return now >= begins-grace })
}

// Signed reports whether a token names an algorithm and is signed by it. encodedKey is the secret, or
// the public key in DER, in base64url.
func Signed(token, algorithm, encodedKey string) bool {
	header, signature := object(part(token, headerPart)), part(token, signaturePart)
	raw, err := base64.RawURLEncoding.DecodeString(encodedKey)
	if _, critical := header["crit"]; critical || header["alg"] != algorithm || signature == nil || Claims(token) == nil || err != nil || len(raw) == 0 {
		return false
	}
	var key any
	if strings.HasPrefix(algorithm, "HS") {
		key = padded(raw)
	} else if key, err = x509.ParsePKIXPublicKey(raw); err != nil {
		return false
	}
	parsed, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.SignatureAlgorithm(algorithm)})
	if err != nil {
		return signedDespiteHeader([]byte(token[:strings.LastIndexByte(token, '.')]), signature, algorithm, key)
	}
	_, err = parsed.Verify(key)
	return err == nil
}

// padded lengthens a short secret, which APISIX accepts and go-jose refuses. HMAC pads it with zeros anyway, to 64 bytes or more.
func padded(secret []byte) []byte {
	return slices.Concat(secret, make([]byte, max(0, 64-len(secret))))
}
