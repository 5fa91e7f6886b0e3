package gateway

import (
	"cmp"
	"net/http"
	"regexp"
	"strings"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/wire"
)

// byScript is what the access log says of a response of a Lua script.
const byScript = "lua_response"

var (
	unclearKey = regexp.MustCompile(wire.UnclearKeyPattern)
	// These are the forms that global rules have.
	ownChallenge  = regexp.MustCompile(`^` + regexp.QuoteMeta(wire.Unauthenticated) + ` \? '([^']*)' : ''$`)
	ownUnclearKey = regexp.MustCompile(`^request\.query\.matches\(r'([^']*)'\) \? '` + wire.UnclearKey + `' : ''$`)
)

// keyExpression is newExpression for the expressions about consumers' credentials. It returns nil for others.
func keyExpression(text string) func(*exchange, http.Header) string {
	when := func(holds func(*exchange) bool, value string) func(*exchange, http.Header) string {
		return func(x *exchange, _ http.Header) string {
			if holds(x) {
				return value
			}
			return ""
		}
	}
	switch text {
	case wire.RefusalChallengeExpression:
		return refusalChallenge
	case wire.UnclearKeyExpression:
		return when(hasUnclearKey, wire.UnclearKey)
	}
	if m := ownChallenge.FindStringSubmatch(text); m != nil {
		return when(unauthenticated, m[1])
	}
	if m := ownUnclearKey.FindStringSubmatch(text); m != nil {
		if pattern, err := regexp.Compile(m[1]); err == nil {
			return when(func(x *exchange) bool { return pattern.MatchString(x.query) }, wire.UnclearKey)
		}
	}
	return nil
}

// unauthenticated is wire.Unauthenticated.
func unauthenticated(x *exchange) bool {
	if cmp.Or(x.oldStatus, x.status) != http.StatusUnauthorized {
		return false
	}
	keyRefused := x.reason == "unknown_api_key" || x.reason == "missing_credentials"
	scriptRefused := x.reason == byScript && x.in.Header[consumerHeader] == nil
	return keyRefused || scriptRefused
}

func refusalChallenge(x *exchange, _ http.Header) string {
	if !unauthenticated(x) {
		return ""
	}
	if own := x.parameter(wire.Credentials, wire.ChallengeKey); own != nil {
		return own.GetStringValue()
	}
	if strings.HasPrefix(http1.FirstValue(x.in.Header, keyHeader), wire.BasicKeyPrefix) {
		return wire.BasicChallenge
	}
	return wire.KeyChallenge
}

func hasUnclearKey(x *exchange) bool {
	if x.query == "" {
		return false
	}
	name := x.parameter(wire.KeyQuery, "name")
	if name == nil {
		return unclearKey.MatchString(x.query)
	}
	if !strings.Contains(x.query, name.GetStringValue()) {
		return false
	}
	found, err := regexp.MatchString(x.parameter(wire.KeyQuery, "pattern").GetStringValue(), x.query)
	return found || err != nil
}
