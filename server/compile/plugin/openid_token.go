package plugin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

const algorithmField = "token_signing_alg_values_expected"

// tokenRule is what openid-connect demands of a verified token. The zero value demands nothing.
type tokenRule struct {
	// field is where the configuration says it.
	field string
	// algorithm is that of a bearer token.
	algorithm string
	// A session ends so many seconds after the time in a claim of its ID token.
	claim   string
	seconds int64
}

// The claims that can tell when a session began. A refresh renews the first, so such a session is never refreshed. The
// second stays, but only max_age makes a provider send it, and renew it for the next session.
const (
	issuedAt        = "iat"
	authenticatedAt = "auth_time"
)

func knownAlgorithm(name string) bool {
	return slices.Contains(strings.Fields("RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 ES512 EdDSA HS256 HS384 HS512"), name)
}

// sessionTimeouts returns the timeouts of a session that are set, by their paths.
func sessionTimeouts(config Config) map[string]*structpb.Value {
	session := config.GetFields()["session"].GetStructValue().GetFields()
	all := map[string]*structpb.Value{}
	for _, name := range []string{"absolute_timeout", "idling_timeout", "rolling_timeout"} {
		if isSet(session[name]) {
			all["session."+name] = session[name]
		}
	}
	if lifetime := session["cookie"].GetStructValue().GetFields()["lifetime"]; isSet(lifetime) && session["absolute_timeout"] == nil {
		all["session.cookie.lifetime"] = lifetime
	}
	return all
}

func (c openIDConfig) tokenRule(config Config) (rule tokenRule) {
	fields := config.GetFields()
	if c.BearerOnly {
		// APISIX reads the field only when it verifies a bearer token itself. A public_key carries its algorithm.
		if c.Algorithm != "" && c.PublicKey == "" && !c.Introspect && fields["use_jwks"].GetBoolValue() {
			return tokenRule{field: algorithmField, algorithm: c.Algorithm}
		}
		return rule
	}
	timeouts := sessionTimeouts(config)
	for _, path := range sortedKeys(timeouts) {
		if seconds := int64(min(timeouts[path].GetNumberValue(), 1e10)); seconds > 0 && (rule.seconds == 0 || seconds < rule.seconds) {
			rule = tokenRule{field: path, claim: issuedAt, seconds: seconds}
		}
	}
	if age, err := strconv.ParseInt(c.parameter("max_age"), 10, 64); err == nil && age >= 0 && age <= rule.seconds && rule.seconds > 0 && c.Renew {
		rule.claim = authenticatedAt
	}
	return rule
}

// checkTokenRule reports the parts of a rule that are invalid, or stricter than in APISIX.
func (c openIDConfig) checkTokenRule(config Config) (problems resource.Problems) {
	rule, timeouts := c.tokenRule(config), sessionTimeouts(config)
	if rule.algorithm != "" && !knownAlgorithm(rule.algorithm) {
		return problemAt(algorithmField, resource.CodeInvalid, "is not a signing algorithm", "for example RS256")
	}
	for _, path := range sortedKeys(timeouts) {
		switch {
		case c.BearerOnly:
		case timeouts[path].GetNumberValue() < 1:
			problems = append(problems, problemAt(path, resource.CodeInvalid, "must be a number of seconds", "")...)
		case path != rule.field:
		case rule.claim == issuedAt && c.Renew:
			problems = append(problems, difference(path, "the session is not refreshed, so it also ends when its access token expires",
				fmt.Sprintf(`to refresh it, set authorization_params: {max_age: %d}; users must then authenticate at the provider that often`, rule.seconds))...)
		}
		if path == rule.field && (path == "session.idling_timeout" || path == "session.rolling_timeout") {
			problems = append(problems, difference(path, "counts from the login; in APISIX requests extend it", "use absolute_timeout")...)
		}
	}
	return problems
}

// demand has requests refused whose token breaks the rule.
func (c openIDConfig) demand(out *Output, provider *jwtv3.JwtProvider) {
	var expression string
	switch {
	case c.rule.algorithm != "" && !knownAlgorithm(c.rule.algorithm):
		c.rule.algorithm = "unknown" // a stored text must not become part of an expression
		fallthrough
	case c.rule.algorithm != "":
		provider.HeaderInMetadata, expression = openid.TokenHeader, fmt.Sprintf(openid.AlgorithmExpression, c.rule.algorithm)
	case c.rule.seconds > 0:
		provider.PayloadInMetadata, expression = openid.TokenClaims, fmt.Sprintf(openid.LifetimeExpression, c.rule.claim, c.rule.seconds)
	default:
		return
	}
	header := wire.PrivateHeaderPrefix + out.filter("verdict")
	out.mutate("proxy-rewrite", addition(header, "%CEL("+expression+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	out.PrivateHeaders = append(out.PrivateHeaders, header)
	refused := []*rbacconfigv3.Permission{headerMissing(header)}
	if !c.BearerOnly {
		if c.Unauthorized == "pass" { // a request without a session has no verdict
			refused[0] = both(refused[0], headerIs("cookie", &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: c.loginCookies() + "id="}}))
		}
		if ended := headerIs(header, oneOf([]string{openid.Ended})); c.Unauthorized == "deny" {
			refused = append(refused, ended)
		} else {
			out.enable(restrictions, denyRoute(openid.EndedPolicy, anyClient(ended)))
		}
	}
	out.refuse("openid-connect", 401, "", refused...)
}
