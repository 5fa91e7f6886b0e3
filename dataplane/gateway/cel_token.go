package gateway

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"regexp"
	"strconv"

	"github.com/go-jose/go-jose/v4/json" // matches names exactly, unlike encoding/json

	"github.com/musterhq/muster/internal/openid"
)

const tokenNotes = "envoy.filters.http.jwt_authn/"

// noteToken keeps a part of a verified token for later filters.
func (x *exchange) noteToken(key, part string) {
	if x.metadata == nil {
		x.metadata = map[string]string{}
	}
	x.metadata[tokenNotes+key] = part
}

// notedToken returns the members of such a part, none if it was not noted.
func (x *exchange) notedToken(key string) (members map[string]any) {
	text, _ := base64.RawURLEncoding.DecodeString(x.metadata[tokenNotes+key])
	_ = json.Unmarshal(text, &members) // without members no check passes
	return members
}

// tokenExpression is newExpression for the checks of a verified token. It returns nil for others.
func tokenExpression(text string) func(*exchange, http.Header) string {
	if m := algorithmCheck.FindStringSubmatch(text); m != nil && text == fmt.Sprintf(openid.AlgorithmExpression, m[1]) {
		return func(x *exchange, _ http.Header) string {
			if x.notedToken(openid.TokenHeader)["alg"] == m[1] {
				return openid.Valid
			}
			return ""
		}
	}
	m := lifetimeCheck.FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	seconds, err := strconv.ParseInt(m[2], 10, 64)
	if err != nil || text != fmt.Sprintf(openid.LifetimeExpression, m[1], seconds) {
		return nil
	}
	return func(x *exchange, _ http.Header) string {
		switch start, known := x.notedToken(openid.TokenClaims)[m[1]].(float64); {
		case !known:
			return ""
		case float64(x.gw.now().Unix()) < start+float64(seconds):
			return openid.Valid
		}
		return openid.Ended
	}
}

// These find the parameters of openid.AlgorithmExpression and openid.LifetimeExpression.
var (
	algorithmCheck = regexp.MustCompile(`\['alg'\] == '(\w+)'`)
	lifetimeCheck  = regexp.MustCompile(`\['(\w+)'\] \+ (\d+)\.0 `)
)
