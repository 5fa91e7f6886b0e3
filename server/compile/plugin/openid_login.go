package plugin

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	oauth2v3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/oauth2/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	envoymatcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// LoginFilter logs browsers in by Envoy's oauth2 filter. Envoy 1.37 takes none from routes (see
// chooseConfig). Listeners hold it themselves: see Logins. The ECDS resource of this name is only for
// draining listeners of release 0.2.
const LoginFilter = "login"

// Logins returns LoginFilter with the parts of all logins. A draining filter chain answers 503 for
// a login that came after it.
func Logins(parts []byte) ChainFilter {
	config := packed(&faultv3.HTTPFault{Abort: &faultv3.FaultAbort{
		ErrorType:  &faultv3.FaultAbort_HttpStatus{HttpStatus: 503},
		Percentage: &typev3.FractionalPercent{Numerator: 100},
	}})
	if len(parts) > 0 {
		config = packed(choosing(&matcherv3.Matcher{OnNoMatch: inPlace(config)}))
		config.Value = append(config.Value, parts...)
	}
	return ChainFilter{Name: LoginFilter, Config: config}
}

// returnSuffix ends the path to which browsers come back, unless redirect_uri names one. With its dot,
// wire.PlainPathExpression gives the same for the first request and for the return, as providers demand.
const returnSuffix = "/.apisix/redirect"

// openIDLogin is what a login needs beyond a token.
type openIDLogin struct {
	Secret        string         `json:"client_secret"`
	Authorize     string         `json:"authorization_endpoint"`
	Token         string         `json:"token_endpoint"`
	EndSession    string         `json:"end_session_endpoint"`
	Scope         string         `json:"scope"`
	RedirectURI   string         `json:"redirect_uri"`
	LogoutPath    string         `json:"logout_path"`
	AfterLogout   string         `json:"post_logout_redirect_uri"`
	Unauthorized  string         `json:"unauth_action"`
	IDToken       bool           `json:"set_id_token_header"`
	RefreshToken  bool           `json:"set_refresh_token_header"`
	Params        map[string]any `json:"authorization_params"`
	ClientAuth    string         `json:"token_endpoint_auth_method"`
	DefaultExpiry int64          `json:"access_token_expires_in"`
	Renew         bool           `json:"renew_access_token_on_expiry"`
	PKCE          any            `json:"use_pkce"` // the schema takes any value, because all logins use PKCE
	Session       struct {
		Secret  string `json:"secret"`
		Storage string `json:"storage"`
	} `json:"session"`
}

// isPublic reports whether the client has no secret, and relies on PKCE.
func (c openIDLogin) isPublic() bool { return c.Secret == "" && c.PKCE == true }

// publicSecret is sent for a public client, because Envoy needs a secret.
const publicSecret = "none"

// parameter returns one of authorization_params as text, "" if it is missing or no scalar.
func (c openIDLogin) parameter(name string) string {
	switch value := c.Params[name].(type) {
	case string, bool:
		return fmt.Sprint(value)
	case float64:
		return number(value)
	}
	return ""
}

// loginPath is the path of a URI without a query, or that is only a path, "" if it is neither. Both
// stand in Envoy's formats.
func loginPath(uri string) string {
	u, err := url.Parse(uri)
	if err != nil || !plainURI.MatchString(uri) || u.RawQuery != "" || u.Path == "" || u.Host == "" && u.Scheme != "" || u.Host != "" && parseURL(uri) == nil {
		return ""
	}
	return u.Path
}

// plainURI has nothing that is special in a format, in an expression's text or in the value of a query.
var plainURI = regexp.MustCompile(`^(?:https?://[A-Za-z0-9.:\[\]-]+)?(?:[/?][A-Za-z0-9._~/?=:@!*()+-]*)?$`)

// checkLogin finds what keeps browsers from logging in.
func checkLogin(c openIDConfig, where resource.Where) resource.Problems {
	var problems resource.Problems
	add := func(path, code, message, hint string) {
		problems = append(problems, problemAt(path, code, message, hint)...)
	}
	if where == resource.WhereGlobalRule {
		add("bearer_only", resource.CodeUnsupported, "a login needs a route to which the provider can redirect browsers", "use the plugin on a service; or set bearer_only: true")
		return problems
	}
	const orBearer = "; or set bearer_only: true to require a token in the Authorization header"
	if c.ClientID == "" {
		add("client_id", resource.CodeRequired, "is required for a login", "get it from the provider"+orBearer)
	}
	switch {
	case c.Secret != "":
	case !c.isPublic():
		add("client_secret", resource.CodeRequired, "is required for a login", "get it from the provider; for a public client, set use_pkce: true and session.secret"+orBearer)
	case c.Session.Secret == "":
		add("session.secret", resource.CodeRequired, "is required without client_secret, to protect the cookies", "set a random text of at least 16 characters")
	}
	back := loginPath(c.RedirectURI)
	switch {
	case c.RedirectURI == "":
	case back == "":
		add("redirect_uri", resource.CodeInvalid, "is neither a path nor a URL without a query", "for example https://shop.example.com/orders/callback")
	case back == c.LogoutPath:
		add("logout_path", resource.CodeConflict, "is the path of redirect_uri", "use another path")
	}
	if !strings.HasPrefix(c.LogoutPath, "/") || loginPath(c.LogoutPath) == "" {
		add("logout_path", resource.CodeInvalid, "is not a path", "for example /logout")
	}
	if c.AfterLogout != "" && (parseURL(c.AfterLogout) == nil || !plainURI.MatchString(c.AfterLogout)) {
		add("post_logout_redirect_uri", resource.CodeInvalid, "is not a plain URL", "for example https://shop.example.com/bye; at most one parameter, and no %")
	}
	for _, field := range [][2]string{{"authorization_endpoint", c.Authorize}, {"token_endpoint", c.Token}, {"end_session_endpoint", c.EndSession}} {
		if field[1] != "" && parseURL(field[1]) == nil {
			add(field[0], resource.CodeInvalid, "is not a valid URL", "copy it from the discovery document")
		}
	}
	if !slices.Contains(strings.Fields(c.Scope), "openid") {
		add("scope", resource.CodeInvalid, "lacks openid, without which there is no ID token to verify", "write openid profile email")
	}
	if n := len(c.Session.Secret); n > 0 && n < 16 {
		add("session.secret", resource.CodeInvalid, "must have at least 16 characters", "or, with a client_secret, omit it to derive it from that")
	}
	one := func(path, value, reason string, allowed ...string) {
		if !slices.Contains(allowed, value) {
			add(path, resource.CodeUnsupported, reason, "write one of "+strings.Join(allowed[len(allowed)-min(len(allowed), 3):], ", "))
		}
	}
	one("unauth_action", c.Unauthorized, "is not a valid action", "auth", "deny", "pass")
	one("token_endpoint_auth_method", c.ClientAuth, "Envoy supports only the client secret, or no client authentication", "client_secret_basic", "client_secret_post")
	one("session.storage", c.Session.Storage, "sessions are stored in the browser's cookies", "", "cookie")
	if c.RefreshToken {
		add("set_refresh_token_header", resource.CodeUnsupported, "Envoy does not forward the refresh token", "remove it")
	}
	return problems
}

// missingEndpoints is not part of checkLogin, which also sees objects before a discovery document
// completes them.
func (c openIDConfig) missingEndpoints(provider openIDProvider) (problems resource.Problems) {
	for _, field := range [][2]string{{"authorization_endpoint", c.Authorize + provider.authorize}, {"token_endpoint", c.Token + provider.token}} {
		if field[1] == "" {
			problems = append(problems, problemAt(field[0], resource.CodeRequired, "is required for this provider, as the servers have not read it from the discovery document",
				"copy it from there; or add the provider to the servers' discovery_hosts")...)
		}
	}
	return problems
}

// loginCookies begins the names of the cookies of a client of a provider. Routes with the same one
// share the session.
func (c openIDConfig) loginCookies() string {
	sum := sha256.Sum256([]byte(c.Discovery + "\n" + c.ClientID + c.sessionKind()))
	return "login_" + hex.EncodeToString(sum[:4]) + "_"
}

// sessionKind separates the names and keys of sessions with a lifetime from those that another route could refresh.
func (c openIDConfig) sessionKind() string {
	if c.rule.claim == "" {
		return ""
	}
	return " until " + c.rule.claim
}

// compileLogin has browsers log in. It returns the cookie that holds the ID token behind the filter.
func (c openIDConfig) compileLogin(out *Output, provider openIDProvider) string {
	owner, cookies := out.owner.String(), c.loginCookies()
	secret := c.Session.Secret
	if secret == "" { // the same on all data planes, and not the client's own
		sum := sha256.Sum256([]byte("muster session\n" + c.Secret))
		secret = hex.EncodeToString(sum[:])
	}
	secret += c.sessionKind()
	if c.isPublic() {
		c.Secret = publicSecret
	}
	// RFC 6749, section 2.3.1. Data planes send the secret as it is.
	if encoded := strings.ReplaceAll(url.QueryEscape(c.Secret), "+", "%20"); c.ClientAuth == "client_secret_basic" && encoded != c.Secret {
		c.Secret = encoded
	}
	endpoints := []*string{&c.Authorize, &c.Token, &c.EndSession}
	for i, known := range []string{provider.authorize, provider.token, provider.logout} {
		if *endpoints[i] == "" {
			*endpoints[i] = known
		}
	}
	endSession, _, _ := strings.Cut(c.EndSession, "?") // see logoutQuery
	authorize := parseURL(c.Authorize)
	query := authorize.Query()
	for name := range c.Params {
		query.Set(name, c.parameter(name))
	}
	// Keycloak still accepts a login that is exactly max_age old. In that second, an ended session would be redirected in circles.
	if c.rule.claim == authenticatedAt && query.Get("max_age") == strconv.FormatInt(c.rule.seconds, 10) {
		query.Set("max_age", strconv.FormatInt(c.rule.seconds-1, 10))
	}
	authorize.RawQuery = query.Encode()
	redirect, back := c.RedirectURI, pathIs(loginPath(c.RedirectURI))
	if redirect == "" {
		redirect = "%REQ(" + wire.ReturnHeader + ")%" // an expression here would end Envoy 1.37
		back.GetPath().MatchPattern = &envoymatcherv3.StringMatcher_Suffix{Suffix: returnSuffix}
	}
	if !strings.HasPrefix(redirect, "http") {
		redirect = "%REQ(:SCHEME)%://%REQ(:AUTHORITY)%" + redirect
	}
	sameSite := &oauth2v3.CookieConfig{SameSite: oauth2v3.CookieConfig_LAX} // the provider sends browsers back
	config := &oauth2v3.OAuth2Config{
		TokenEndpoint: &corev3.HttpUri{
			Uri: c.Token, HttpUpstreamType: &corev3.HttpUri_Cluster{Cluster: out.callout(parseURL(c.Token), c.Trust)},
			Timeout: durationpb.New(time.Duration(c.Timeout) * time.Second),
		},
		AuthorizationEndpoint: authorize.String(),
		EndSessionEndpoint:    endSession,
		Credentials: &oauth2v3.OAuth2Credentials{
			ClientId:       c.ClientID,
			TokenSecret:    out.secret("openid-connect/"+owner+"/client", c.Secret),
			TokenFormation: &oauth2v3.OAuth2Credentials_HmacSecret{HmacSecret: out.secret("openid-connect/"+owner+"/session", secret)},
			CookieNames: &oauth2v3.OAuth2Credentials_CookieNames{
				BearerToken: cookies + "access", OauthHmac: cookies + "session", OauthExpires: cookies + "expires", IdToken: cookies + "id",
				RefreshToken: cookies + "refresh", OauthNonce: cookies + "state", CodeVerifier: cookies + "verifier",
			},
		},
		RedirectUri:         redirect,
		RedirectPathMatcher: back,
		SignoutPath:         pathIs(c.LogoutPath),
		ForwardBearerToken:  c.AccessToken && c.InAuthorization,
		AuthScopes:          strings.Fields(c.Scope),
		UseRefreshToken:     wrapperspb.Bool(c.Renew),
		DefaultExpiresIn:    durationpb.New(time.Duration(c.DefaultExpiry) * time.Second),
		CookieConfigs: &oauth2v3.CookieConfigs{
			BearerTokenCookieConfig: sameSite, OauthHmacCookieConfig: sameSite, OauthExpiresCookieConfig: sameSite, IdTokenCookieConfig: sameSite,
			RefreshTokenCookieConfig: sameSite, OauthNonceCookieConfig: sameSite, CodeVerifierCookieConfig: sameSite,
		},
	}
	if !config.GetForwardBearerToken() { // Envoy refuses the two together
		config.PreserveAuthorizationHeader = true
	}
	if c.ClientAuth == "client_secret_basic" {
		config.AuthType = oauth2v3.OAuth2Config_BASIC_AUTH
	}
	switch c.Unauthorized {
	case "deny":
		config.DenyRedirectMatcher = []*routev3.HeaderMatcher{{Name: ":path", HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}}}
	case "pass": // without a cookie of the login
		// The cookies of unfinished logins do not count.
		known := `.*(?:` + cookies + `(?:access|id|refresh|session)[ \t]*=|` + openid.CallbackCookie + `).*`
		config.PassThroughMatcher = []*routev3.HeaderMatcher{{
			Name: "cookie", InvertMatch: true, TreatMissingHeaderAsEmpty: true,
			HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: regexMatcher(known)},
		}}
	}
	out.chooseConfig("openid-connect", LoginFilter, wire.LoginHeader, &oauth2v3.OAuth2{Config: config})
	out.changeNames(c.loginHeaders(out))
	out.changeNames(c.sessionHeaders())
	if c.Renew {
		out.changeNames(keptIDToken())
	}
	c.tellTokens(out, cookies)
	return cookies + "id"
}

// loginHeaders are changed before the login, and in its responses.
func (c openIDConfig) loginHeaders(out *Output) *headermutationv3.Mutations {
	m := &headermutationv3.Mutations{}
	if c.RedirectURI == "" {
		back := "%CEL(" + wire.PlainPathExpression + ")%" + returnSuffix
		m.RequestMutations = append(m.RequestMutations, addition(wire.ReturnHeader, back, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	}
	if c.AfterLogout != "" {
		// Envoy has a field for it, but not in 1.37.
		to := fmt.Sprintf(wire.LogoutExpression, c.AfterLogout)
		if c.EndSession != "" {
			to = "%CEL(" + wire.LogoutAtProviderExpression + ")%" + to
		}
		m.ResponseMutations = append(m.ResponseMutations, addition("location", to, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	if c.AfterLogout == "" && c.EndSession != "" {
		m.ResponseMutations = append(m.ResponseMutations, addition("location", "%CEL("+openid.NoPageExpression+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	if query := c.logoutQuery(); query != "" {
		to := "%RESP(location)%" + fmt.Sprintf(wire.LogoutExpression, strings.ReplaceAll(query, "%", openid.EscapedPercent))
		m.ResponseMutations = append(m.ResponseMutations, addition("location", to, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	return m
}

// logoutQuery returns the parameters of end_session_endpoint, each behind an &. They are appended to the URL of a
// logout, because Envoy would begin its own parameters with a second question mark.
func (c openIDConfig) logoutQuery() string {
	_, query, _ := strings.Cut(c.EndSession, "?")
	var kept strings.Builder
	for parameter := range strings.SplitSeq(query, "&") {
		if parameter != "" && parameter != "client_id="+url.QueryEscape(c.ClientID) { // providers refuse a repeated parameter
			kept.WriteString("&" + notInExpression.ReplaceAllStringFunc(parameter, url.PathEscape))
		}
	}
	return kept.String()
}

// notInExpression matches the characters that would end or change a text in an expression, or that no header can hold.
var notInExpression = regexp.MustCompile(`['\\]|[^!-~]`)

// sessionHeaders bound the cookies of unfinished logins, and mark requests for unauth_action and for the
// redirect of a session without an ID token.
func (c openIDConfig) sessionHeaders() *headermutationv3.Mutations {
	const replace, add = corev3.HeaderValueOption_OVERWRITE_IF_EXISTS, corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD
	m := &headermutationv3.Mutations{
		RequestMutations: []*mutationrulesv3.HeaderMutation{addition(openid.CookiesHeader, c.loginCookies(), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)},
		ResponseMutations: []*mutationrulesv3.HeaderMutation{
			addition("set-cookie", "%CEL("+openid.NoFlowExpression+")%", replace),
			addition("set-cookie", "%CEL("+openid.DropStateExpression+")%", add),
			addition("set-cookie", "%CEL("+openid.DropVerifierExpression+")%", add),
		},
	}
	if c.Unauthorized == "pass" {
		m.RequestMutations = append(m.RequestMutations, addition("cookie", c.callbackMark(), add))
	}
	return m
}

// keptIDToken has browsers keep the ID token for a logout. Of two Set-Cookie headers for one name, the later one holds.
func keptIDToken() *headermutationv3.Mutations {
	const add = corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD
	return &headermutationv3.Mutations{ResponseMutations: []*mutationrulesv3.HeaderMutation{
		addition("set-cookie", "%CEL("+openid.RefreshInTimeExpression+")%", add),
		addition("set-cookie", "%CEL("+openid.KeepIDTokenExpression+")%", add),
	}}
}

// callbackMark is a format that gives openid.CallbackCookie for the path to which the provider redirects, and nothing for others.
func (c openIDConfig) callbackMark() string {
	operator, path := " == ", loginPath(c.RedirectURI)
	if c.RedirectURI == "" {
		operator, path = ".endsWith", returnSuffix
	}
	return "%CEL(" + fmt.Sprintf(openid.CallbackExpression, operator, path) + ")%"
}

// tellTokens tells the upstream about the session. Envoy leaves the tokens in the cookies.
func (c openIDConfig) tellTokens(out *Output, cookies string) {
	if c.AccessToken && !c.InAuthorization {
		out.establish("x-access-token", fmt.Sprintf(wire.CookieExpression, cookies+"access"))
	}
	if c.Userinfo && c.IDToken {
		out.establish("x-id-token", "%REQ(x-userinfo)%")
	}
}

func pathIs(path string) *envoymatcherv3.PathMatcher {
	return &envoymatcherv3.PathMatcher{Rule: &envoymatcherv3.PathMatcher_Path{Path: &envoymatcherv3.StringMatcher{
		MatchPattern: &envoymatcherv3.StringMatcher_Exact{Exact: path},
	}}}
}

// SecretPrefix begins the names of the parts that are secrets of their own, for filters.
const SecretPrefix = "secret/"

// secret has data planes discover a secret under a name.
func (o *Output) secret(name, value string) *tlsv3.SdsSecretConfig {
	name = SecretPrefix + name
	o.add(Part{Name: name, Config: []byte(value)})
	return &tlsv3.SdsSecretConfig{Name: name, SdsConfig: &corev3.ConfigSource{
		ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}}, ResourceApiVersion: corev3.ApiVersion_V3,
	}}
}
