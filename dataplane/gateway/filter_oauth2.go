package gateway

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	oauth2v3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/oauth2/v3"
	"golang.org/x/oauth2"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/openid"
)

var oauth2Type = filterType{
	config: (*oauth2v3.OAuth2)(nil),
	fields: `
envoy.extensions.filters.http.oauth2.v3.OAuth2: config
envoy.extensions.filters.http.oauth2.v3.OAuth2Config: token_endpoint authorization_endpoint end_session_endpoint credentials redirect_uri redirect_path_matcher signout_path forward_bearer_token preserve_authorization_header pass_through_matcher auth_scopes auth_type use_refresh_token default_expires_in deny_redirect_matcher cookie_configs
envoy.extensions.filters.http.oauth2.v3.OAuth2Credentials: client_id token_secret hmac_secret cookie_names
envoy.extensions.filters.http.oauth2.v3.OAuth2Credentials.CookieNames: bearer_token oauth_hmac oauth_expires id_token refresh_token oauth_nonce code_verifier
envoy.extensions.filters.http.oauth2.v3.CookieConfigs: bearer_token_cookie_config oauth_hmac_cookie_config oauth_expires_cookie_config id_token_cookie_config refresh_token_cookie_config oauth_nonce_cookie_config code_verifier_cookie_config
envoy.extensions.filters.http.oauth2.v3.CookieConfig: same_site
envoy.type.matcher.v3.PathMatcher: path
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		return newLoginFilter(m.(*oauth2v3.OAuth2).GetConfig())
	},
}

// loginFilter logs browsers in. Its cookies are those of Envoy's oauth2 filter, so that a session is good
// at both.
type loginFilter struct {
	*oauth2v3.OAuth2Config
	names            *oauth2v3.OAuth2Credentials_CookieNames
	authorize, token *url.URL
	redirect         format
	back             stringMatch // the path to which the provider sends browsers
	pass, deny       []headerMatch
	cookieEnd        string // of all cookies that are set, behind their time
}

func newLoginFilter(m *oauth2v3.OAuth2Config) (*loginFilter, error) {
	f := &loginFilter{OAuth2Config: m, names: m.GetCredentials().GetCookieNames(), cookieEnd: ";secure;HttpOnly"}
	var errs [6]error
	f.authorize, errs[0] = url.Parse(m.GetAuthorizationEndpoint())
	f.token, errs[1] = url.Parse(m.GetTokenEndpoint().GetUri())
	f.redirect, errs[2] = newFormat(m.GetRedirectUri())
	f.pass, errs[3] = newHeaderMatches(m.GetPassThroughMatcher())
	f.deny, errs[4] = newHeaderMatches(m.GetDenyRedirectMatcher())
	f.back, errs[5] = newStringMatch(m.GetRedirectPathMatcher().GetPath())
	if m.GetCookieConfigs().GetOauthHmacCookieConfig().GetSameSite() == oauth2v3.CookieConfig_LAX {
		f.cookieEnd += ";SameSite=Lax"
	}
	return f, errors.Join(errs[:]...)
}

func (f *loginFilter) begin(any) activeFilter { return &loginRequest{loginFilter: f} }

// loginRequest is one request of a browser.
type loginRequest struct {
	*loginFilter
	clientSecret string
	key          sessionKey
	cookies      cookieList
	pieces       []string // the names of the browser's pieces of split cookies
	renewed      []string // cookies of a session that was renewed
}

func (l *loginRequest) request(x *exchange) *reply {
	if anyMatches(l.pass, x) {
		return nil
	}
	if scheme := x.in.Header.Get("X-Forwarded-Proto"); scheme == "https" {
		x.scheme = scheme // a trusted proxy has terminated TLS; the header of any other client was replaced
	}
	credentials := l.GetCredentials()
	client, _ := x.table.secrets.Get([]byte(credentials.GetTokenSecret().GetName()))
	key, _ := x.table.secrets.Get([]byte(credentials.GetHmacSecret().GetName()))
	if client == nil || key == nil || client.generic == "" || key.generic == "" {
		return &reply{status: http.StatusServiceUnavailable, body: "Service Unavailable", reason: "OAuth2_secrets_are_not_ready"}
	}
	l.clientSecret, l.key = client.generic, sessionKey(key.generic)
	l.cookies = parseCookies(x.in.Header["Cookie"])
	for _, name := range l.tokenCookies() {
		l.pieces = append(l.pieces, l.cookies.join(name)...)
		if token, err := l.key.decrypt(l.cookies.get(name)); err == nil {
			l.cookies.set(name, token)
		}
	}
	if !l.GetPreserveAuthorizationHeader() {
		delete(x.in.Header, "Authorization")
	}
	s := l.session(x)
	switch {
	case x.path == l.GetSignoutPath().GetPath().GetExact():
		return l.logOut(x)
	case l.back(x.path):
		return l.callback(x, s != nil)
	case s != nil:
		l.admit(x, s)
		return nil
	}
	if token := l.refreshToken(); token != "" {
		// A refresh need not return an ID token (OpenID Connect Core, section 12.2). A new login does.
		if s, err := l.refresh(x, token); err == nil && s.id != "" {
			l.renewed = l.keep(x, s)
			l.admit(x, s)
			return nil
		}
	}
	if anyMatches(l.deny, x) {
		return l.refused(errNoSession, "")
	}
	return l.askProvider(x)
}

// tokenCookies returns the names of the cookies that hold tokens. Only these can be split.
func (f *loginFilter) tokenCookies() [3]string {
	return [...]string{f.names.GetBearerToken(), f.names.GetIdToken(), f.names.GetRefreshToken()}
}

// refreshToken returns the token with which the browser's session can be refreshed, "" if there is none.
func (l *loginRequest) refreshToken() string {
	if !l.GetUseRefreshToken().GetValue() {
		return ""
	}
	return l.cookies.get(l.names.GetRefreshToken())
}

func (l *loginRequest) response(_ *exchange, h http.Header) {
	if l.renewed != nil {
		h["Set-Cookie"] = append(h["Set-Cookie"], l.renewed...)
	}
}

func anyMatches(all []headerMatch, x *exchange) bool {
	for i := range all {
		if all[i].matches(x) {
			return true
		}
	}
	return false
}

// session is what the provider has given.
type session struct {
	access, id, refresh string
	expires             int64 // of the access token or the ID token, whichever is first, in Unix seconds
}

// session returns that of the cookies, nil if it is not good.
func (l *loginRequest) session(x *exchange) *session {
	s := &session{access: l.cookies.get(l.names.GetBearerToken()), id: l.cookies.get(l.names.GetIdToken()), refresh: l.cookies.get(l.names.GetRefreshToken())}
	var err error
	s.expires, err = strconv.ParseInt(l.cookies.get(l.names.GetOauthExpires()), 10, 64)
	if err != nil || s.id == "" || s.expires <= x.gw.now().Unix() || !l.key.signed(l.cookies.get(l.names.GetOauthHmac()), l.signedText(x, s)) {
		return nil
	}
	return s
}

func (*loginRequest) signedText(x *exchange, s *session) string {
	return strings.Join([]string{x.host, strconv.FormatInt(s.expires, 10), s.access, s.id, s.refresh}, "\n")
}

// admit passes a request on. The upstream gets the tokens, but nothing by which a session could be renewed.
func (l *loginRequest) admit(x *exchange, s *session) {
	l.cookies.set(l.names.GetBearerToken(), s.access)
	l.cookies.set(l.names.GetIdToken(), s.id)
	for _, name := range []string{l.names.GetOauthHmac(), l.names.GetOauthExpires(), l.names.GetRefreshToken()} {
		l.cookies.set(name, "")
	}
	for _, name := range []string{l.names.GetOauthNonce(), l.names.GetCodeVerifier()} {
		l.cookies.removeFlow(name)
	}
	x.in.Header["Cookie"] = []string{l.cookies.String()}
	if l.GetForwardBearerToken() && s.access != "" {
		x.in.Header["Authorization"] = []string{bearerPrefix + s.access}
	}
}

const bearerPrefix = "Bearer "

// keep returns the cookies of a session, and deletes the pieces that only the previous one had.
func (l *loginRequest) keep(x *exchange, s *session) []string {
	now := x.gw.now().Unix()
	left := s.expires - now
	var out []string
	stale := slices.Clone(l.pieces)
	set := func(name, value string, seconds int64) {
		for _, c := range splitCookie(name, value) {
			out = append(out, fmt.Sprintf("%s=%s;path=/;Max-Age=%d%s", c[0], c[1], max(seconds, 0), l.cookieEnd))
			stale = slices.DeleteFunc(stale, func(piece string) bool { return piece == c[0] })
		}
	}
	set(l.names.GetOauthHmac(), l.key.sign(l.signedText(x, s)), left)
	set(l.names.GetOauthExpires(), strconv.FormatInt(s.expires, 10), left)
	set(l.names.GetBearerToken(), l.key.encrypt(s.access), left)
	if s.refresh == "" {
		set(l.names.GetIdToken(), l.key.encrypt(s.id), cmp.Or(tokenExpiry(s.id), s.expires)-now)
	} else {
		const week = 7 * 24 * 3600
		refreshable := cmp.Or(tokenExpiry(s.refresh), now+week) - now
		set(l.names.GetIdToken(), l.key.encrypt(s.id), refreshable) // a logout needs it, also when it has expired
		set(l.names.GetRefreshToken(), l.key.encrypt(s.refresh), refreshable)
	}
	return append(out, deletedCookies(stale...)...)
}

// tokenExpiry is the time in a token, 0 if it is no JWT.
func tokenExpiry(token string) int64 {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return 0
	}
	payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
	var claims jwtClaims
	if json.Unmarshal(payload, &claims) != nil || claims.Expires == nil {
		return 0
	}
	return int64(*claims.Expires)
}

// flow is what the provider hands back with a browser.
type flow struct {
	URL   string `json:"url"`
	Token string `json:"csrf_token"` // ID and its signature, as in a cookie
	ID    string `json:"flow_id"`
}

// askProvider sends a browser to the provider.
func (l *loginRequest) askProvider(x *exchange) *reply {
	id := newUUID()
	verifier := oauth2.GenerateVerifier()
	x.restorePath()
	to := flow{URL: x.scheme + "://" + x.host + x.fullPath(), Token: id + "." + l.key.sign(id), ID: id}
	state, _ := json.Marshal(to) // texts only
	at := *l.authorize
	q := at.Query()
	for name, value := range map[string]string{
		"client_id": l.GetCredentials().GetClientId(), "response_type": "code", "scope": strings.Join(l.GetAuthScopes(), " "),
		"state": base64.RawURLEncoding.EncodeToString(state), "redirect_uri": l.redirect.eval(x, nil),
		"code_challenge": oauth2.S256ChallengeFromVerifier(verifier), "code_challenge_method": "S256",
	} {
		q.Set(name, value)
	}
	at.RawQuery = q.Encode()
	const minutes = ";path=/;Max-Age=600"
	return redirectTo(at.String(), sentToProvider, []string{
		l.names.GetOauthNonce() + "." + id + "=" + to.Token + minutes + l.cookieEnd,
		l.names.GetCodeVerifier() + "." + id + "=" + l.key.encrypt(verifier) + minutes + l.cookieEnd,
	})
}

var (
	errNoSession = errors.New("no session")
	errState     = errors.New("the state is not that of this browser")
	errStale     = errors.New("the browser has no cookie for the state")
	errProvider  = errors.New("the provider gives no token")
)

// flowCookie is the cookie of a login, which other versions of Envoy may have written without its ID.
func (l *loginRequest) flowCookie(name, id string) string {
	return cmp.Or(l.cookies.get(name+"."+id), l.cookies.get(name))
}

// returning returns where a browser that comes from the provider wanted to go, and the login's ID.
func (l *loginRequest) returning(x *exchange) (at, id string, err error) {
	q, _ := url.ParseQuery(x.query)
	text, _ := base64.RawURLEncoding.DecodeString(q.Get("state"))
	var from flow
	if json.Unmarshal(text, &from) != nil || from.Token == "" {
		return "", "", errState
	}
	if from.Token != l.flowCookie(l.names.GetOauthNonce(), from.ID) {
		return "", "", errStale
	}
	nonce, signature, _ := strings.Cut(from.Token, ".")
	if !l.key.signed(signature, nonce) {
		return "", "", errState
	}
	u, err := url.Parse(from.URL)
	if err != nil || u.Host == "" || l.back(u.Path) {
		return "", from.ID, errState
	}
	if q.Get("error") != "" || q.Get("code") == "" {
		return "", from.ID, errProvider
	}
	return from.URL, from.ID, nil
}

// callback responds to a browser that comes from the provider.
func (l *loginRequest) callback(x *exchange, hasSession bool) *reply {
	at, id, err := l.returning(x)
	switch {
	case errors.Is(err, errStale):
		return staleCallback(x, hasSession || l.refreshToken() != "")
	case err != nil:
		return l.refused(err, id)
	case hasSession: // another request has logged in meanwhile
		return redirectTo(at, "oauth.race_redirect", l.withoutFlow(id))
	}
	return l.logIn(x, at, id)
}

// staleCallback leads a browser to the application after a login that is over: see openid.StaleCallback.
func staleCallback(x *exchange, hasSession bool) *reply {
	reason := strings.ReplaceAll(openid.StaleCallback, " ", "_")
	if hasSession {
		return redirectTo("/", reason, nil)
	}
	page := cmp.Or(x.chain.stalePage, openid.StalePage)
	return &reply{status: http.StatusUnauthorized, body: page, reason: reason, header: http.Header{"Content-Type": {openid.StalePageType}}}
}

// logIn has the provider change the code of a callback into tokens, and redirects the browser to at.
func (l *loginRequest) logIn(x *exchange, at, id string) *reply {
	verifier, err := l.key.decrypt(l.flowCookie(l.names.GetCodeVerifier(), id))
	if err != nil {
		return l.refused(errState, id)
	}
	q, _ := url.ParseQuery(x.query)
	s, err := l.ask(x.in.Context(), x, url.Values{
		"grant_type": {"authorization_code"}, "code": {q.Get("code")}, "redirect_uri": {l.redirect.eval(x, nil)}, "code_verifier": {verifier},
	})
	switch {
	case err != nil && !openid.Final(err):
		return l.refused(errProvider, "") // with the login's cookies, a reload can still finish it
	case err != nil || s.id == "":
		return l.refused(errProvider, id)
	}
	return redirectTo(at, "oauth.logged_in", append(l.keep(x, s), l.withoutFlow(id)...))
}

const maxTokens = 1 << 20 // bytes of the provider's answer

// ask asks the provider for tokens.
func (l *loginRequest) ask(ctx context.Context, x *exchange, form url.Values) (*session, error) {
	header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Accept": {"application/json"}}
	client := l.GetCredentials().GetClientId()
	if l.GetAuthType() == oauth2v3.OAuth2Config_BASIC_AUTH {
		header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(client+":"+l.clientSecret)))
	} else {
		form.Set("client_id", client)
		form.Set("client_secret", l.clientSecret)
	}
	ctx, cancel := context.WithTimeout(ctx, l.GetTokenEndpoint().GetTimeout().AsDuration())
	defer cancel()
	body := []byte(form.Encode())
	answer, err := x.table.askProvider(ctx, l.GetTokenEndpoint().GetCluster(), &http.Request{
		Method: http.MethodPost, URL: l.token, Header: header, Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)),
	}, maxTokens)
	var tokens struct {
		Access  string      `json:"access_token"`
		ID      string      `json:"id_token"`
		Refresh string      `json:"refresh_token"`
		Seconds json.Number `json:"expires_in"` // some providers send a string
	}
	if err == nil && (json.Unmarshal(answer, &tokens) != nil || tokens.Access == "") {
		err = errors.New("the response has no access token")
	}
	if !l.GetUseRefreshToken().GetValue() {
		tokens.Refresh = ""
	}
	if size := len(tokens.Access) + len(tokens.ID) + len(tokens.Refresh); err == nil && size > maxSessionBytes {
		err = fmt.Errorf("a user's tokens have %d bytes, and cookies hold %d; have the provider put fewer claims into them", size, maxSessionBytes)
	}
	if err != nil {
		err = fmt.Errorf("token endpoint: %w", err)
	}
	x.gw.plugins.ReportDependency(openid.Plugin, l.GetTokenEndpoint().GetUri(), openid.Fault(err))
	if err != nil {
		return nil, err
	}
	seconds, _ := tokens.Seconds.Int64() // 0 if it is missing
	seconds = cmp.Or(seconds, int64(l.GetDefaultExpiresIn().AsDuration()/time.Second))
	expires := x.gw.now().Unix() + seconds
	if at := tokenExpiry(tokens.ID); at > 0 {
		expires = min(expires, at)
	}
	return &session{access: tokens.Access, id: tokens.ID, refresh: tokens.Refresh, expires: expires}, nil
}

// logOut ends the session here and, if the provider can, there.
func (l *loginRequest) logOut(x *exchange) *reply {
	gone := deletedCookies(l.names.GetOauthHmac(), l.names.GetBearerToken(), l.names.GetIdToken(), l.names.GetRefreshToken(), l.names.GetOauthExpires())
	at := x.scheme + "://" + x.host + "/"
	if end := l.GetEndSessionEndpoint(); end != "" {
		separator := "?"
		if strings.Contains(end, "?") { // older servers leave the query there
			separator = "&"
		}
		at = end + separator + "id_token_hint=" + l.cookies.get(l.names.GetIdToken()) + "&client_id=" + l.GetCredentials().GetClientId() +
			openid.PageParameter + url.QueryEscape(at)
	}
	return redirectTo(at, loggedOut, append(gone, deletedCookies(l.pieces...)...))
}

// What the access log says of a logout and of the start of a login. Expressions know them by that.
const loggedOut, sentToProvider = "oauth.sign_out", "oauth.missing_credentials"

// withoutFlow removes the cookies of a login that is over.
func (l *loginRequest) withoutFlow(id string) []string {
	state, verifier := l.names.GetOauthNonce(), l.names.GetCodeVerifier()
	return deletedCookies(state+"."+id, state, verifier+"."+id, verifier)
}

func deletedCookies(names ...string) []string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = name + "=deleted; path=/; expires=Thu, 01 Jan 1970 00:00:00 GMT"
	}
	return out
}

func redirectTo(at, reason string, cookies []string) *reply {
	return &reply{status: http.StatusFound, reason: reason, header: http.Header{"Location": {at}, "Set-Cookie": cookies}}
}

// refused answers a request without a session; id is that of a login that has failed.
func (l *loginRequest) refused(err error, id string) *reply {
	r := &reply{status: http.StatusUnauthorized, body: "OAuth flow failed.", reason: strings.ReplaceAll(err.Error(), " ", "_")}
	if id != "" {
		r.header = http.Header{"Set-Cookie": l.withoutFlow(id)}
	}
	return r
}
