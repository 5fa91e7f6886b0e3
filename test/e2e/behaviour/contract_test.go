package behaviour

import (
	"encoding/json"
	"html"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/internal/keycloak"
)

func TestFakeProvider_Contract(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	provider, err := newIDP()
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(provider)
	t.Cleanup(server.Close)
	checkContract(t, server.URL+"/realms/test")
}

func TestKeycloak_Contract(t *testing.T) {
	clients := []keycloak.Client{
		{ID: "shop", Secret: clientSecret}, {ID: "odd", Secret: oddSecret}, {ID: publicClient}, {ID: shortClient, Secret: clientSecret, Lifetime: shortLifetime},
	}
	for i := range clients {
		clients[i].RedirectURIs, clients[i].LogoutPages = redirectURIs(), logoutPages()
	}
	checkContract(t, keycloak.NewRealm(t, clients...).Issuer)
}

// checkContract tests what logins rely on, and what they must not get away with. Each rule has a browser of its own.
func checkContract(t *testing.T, issuer string) {
	for name, rule := range map[string]func(*visitor){
		"a login needs a registered redirect URI and PKCE": checkLoginRequests,
		"a session saves the password":                     checkSessions,
		"max_age includes its last second":                 checkMaxAge,
		"a code is bound to its login":                     checkCodes,
		"clients authenticate":                             checkClients,
		"a refresh token works once":                       checkRefreshes,
		"a logout ends the session":                        checkLogouts,
		"an invalid logout keeps the session":              checkInvalidLogouts,
		"a logout without a hint needs a confirmation":     checkMissingHints,
		"an expired ID token is a hint":                    checkExpiredHints,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rule(&visitor{T: t, endpoints: issuer + "/protocol/openid-connect", cookies: map[string]string{}, verifier: oauth2.GenerateVerifier()})
		})
	}
}

func checkLoginRequests(v *visitor) {
	for _, uri := range []string{"https://other.test/back", "https://shop.test.other.test/back", "https://www.test/bye", ""} {
		v.want("redirect_uri "+uri, v.authorize(fields{"redirect_uri": uri}).outcome(), "400")
	}
	v.want("no PKCE", v.authorize(fields{"code_challenge": "", "code_challenge_method": ""}).outcome(), "error invalid_request")
	v.want("plain PKCE", v.authorize(fields{"code_challenge_method": "plain"}).outcome(), "error invalid_request")
}

func checkSessions(v *visitor) {
	prompt := v.authorize(nil)
	v.want("the first visit", prompt.outcome(), "password")
	prompt = v.submit(prompt, "wrong")
	v.want("a wrong password", prompt.outcome(), "password")
	back := v.submit(prompt, keycloak.Password)
	v.want("the password", back.outcome(), "code")
	v.want("the state", back.location.Query().Get("state"), "a state")
	v.want("the second visit", v.authorize(nil).outcome(), "code")
	v.want("another client", v.authorize(fields{"client_id": "odd"}).outcome(), "code")
	v.want("prompt=login", v.authorize(fields{"prompt": "login"}).outcome(), "password")
}

func checkMaxAge(v *visitor) {
	since := v.claims(v.redeem(v.code(fields{"max_age": "600"}), nil).ID).AuthTime
	sleep.For(v.Context(), time.Until(time.Unix(since+2, 0)))
	for {
		age := time.Now().Unix() - since
		got := v.authorize(fields{"max_age": strconv.FormatInt(age, 10)}).outcome()
		if time.Now().Unix()-since == age { // otherwise the second has passed
			v.want("a login of that age", got, "code")
			v.want("an older login", v.authorize(fields{"max_age": strconv.FormatInt(age-1, 10)}).outcome(), "password")
			return
		}
	}
}

func checkCodes(v *visitor) {
	for what, change := range map[string]fields{
		"a wrong verifier":     {"code_verifier": oauth2.GenerateVerifier()},
		"no verifier":          {"code_verifier": ""},
		"another redirect URI": {"redirect_uri": "https://shop.test/other"},
		"another client":       {"client_id": "odd", "client_secret": oddSecret},
	} {
		v.want(what, v.redeem(v.code(nil), change).outcome, "400 invalid_grant")
	}
	v.want("a code as a refresh token", v.refresh(v.code(nil)).outcome, "400 invalid_grant")
	code := v.code(nil)
	tokens := v.redeem(code, nil)
	v.want("the first use", tokens.outcome, "200")
	v.want("the audience", strings.Join(v.claims(tokens.ID).Audience, " "), "shop")
	v.want("the second use", v.redeem(code, nil).outcome, "400 invalid_grant")
}

func checkClients(v *visitor) {
	for _, c := range []struct{ client, secret, want string }{
		{"shop", "wrong", "401 unauthorized_client"},
		{"shop", "", "401 unauthorized_client"},
		{"odd", oddSecret, "200"},
		{publicClient, "", "200"},
		{publicClient, "none", "200"},
	} {
		for _, v.basicAuth = range []bool{false, true} {
			got := v.redeem(v.code(fields{"client_id": c.client}), fields{"client_id": c.client, "client_secret": c.secret})
			v.want(c.client+" with the secret "+c.secret+", in a header: "+strconv.FormatBool(v.basicAuth), got.outcome, c.want)
		}
	}
}

func checkRefreshes(v *visitor) {
	first := v.redeem(v.code(nil), nil)
	second := v.refresh(first.Refresh)
	v.want("a refresh", second.outcome, "200")
	v.want("its audience", strings.Join(v.claims(second.ID).Audience, " "), "shop")
	v.want("the new token", v.refresh(second.Refresh).outcome, "200")
	// Keycloak tells still older tokens only by the second in which they were issued.
	v.want("its second use", v.refresh(second.Refresh).outcome, "400 invalid_grant")
}

func checkLogouts(v *visitor) {
	for page, want := range map[string]string{"": "logged out", "https://www.test/bye": "https://www.test/bye", "https://www.test": "https://www.test"} {
		tokens := v.redeem(v.code(nil), nil)
		v.want("the page "+page, v.logOut(tokens.ID, fields{"post_logout_redirect_uri": page}).outcome(), want)
		v.want("a refresh", v.refresh(tokens.Refresh).outcome, "400 invalid_grant")
		v.want("the next visit", v.authorize(nil).outcome(), "password")
		v.want("a second logout", v.logOut(tokens.ID, nil).outcome(), "logged out")
	}
}

func checkInvalidLogouts(v *visitor) {
	id := v.redeem(v.code(nil), nil).ID
	for what, change := range map[string]fields{
		"an unregistered page":     {"post_logout_redirect_uri": "https://shop.test/"},
		"a further slash":          {"post_logout_redirect_uri": "https://www.test/"},
		"a page and no hint":       {"post_logout_redirect_uri": "https://shop.test/", "id_token_hint": ""},
		"a hint that is no JWT":    {"id_token_hint": "text"},
		"a hint of another client": {"client_id": "odd"},
	} {
		v.want(what, v.logOut(id, change).outcome(), "400")
		v.want("the visit after "+what, v.authorize(nil).outcome(), "code")
	}
}

func checkMissingHints(v *visitor) {
	v.code(nil)
	v.want("no hint", v.logOut("", nil).outcome(), "confirmation")
	v.want("the next visit", v.authorize(nil).outcome(), "code")
	question := v.open(v.endpoints+"/logout?id_token_hint=&client_id=shop", nil, nil)
	v.want("an empty hint", question.outcome(), "confirmation")
	v.want("the confirmation", v.submit(question, "").outcome(), "logged out")
	v.want("the visit after it", v.authorize(nil).outcome(), "password")
}

func checkExpiredHints(v *visitor) {
	client := fields{"client_id": shortClient}
	id := v.redeem(v.code(client), client).ID
	claims := v.claims(id)
	if lifetime := claims.Expiry.Time().Sub(claims.IssuedAt.Time()); lifetime > shortLifetime {
		v.Fatalf("the token lasts %v", lifetime)
	}
	sleep.For(v.Context(), time.Until(claims.Expiry.Time())+time.Second)
	v.want("the logout", v.logOut(id, client).outcome(), "logged out")
	v.want("the next visit", v.authorize(nil).outcome(), "password")
}

// visitor is a browser and the client shop at a provider.
type visitor struct {
	*testing.T
	endpoints, verifier string
	cookies             map[string]string // a jar would not send Secure cookies to loopback
	basicAuth           bool              // whether the client's secret goes into a header
}

const callback = "https://shop.test/back"

// fields are parameters of a request.
type fields map[string]string

// with returns the fields after a change, without the empty ones.
func (f fields) with(change fields) url.Values {
	maps.Copy(f, change)
	values := url.Values{}
	for name, value := range f {
		if value != "" {
			values.Set(name, value)
		}
	}
	return values
}

func (v *visitor) want(what, got, want string) {
	v.Helper()
	if got != want {
		v.Errorf("%s: got %q, want %q", what, got, want)
	}
}

// providerPage is a response of the provider.
type providerPage struct {
	status   int
	location *url.URL // nil without a redirect
	body     string
}

// outcome says what a user would see.
func (p providerPage) outcome() string {
	switch {
	case p.location != nil && p.location.Query().Has("code"):
		return "code"
	case p.location != nil && p.location.Query().Has("error"):
		return "error " + p.location.Query().Get("error")
	case p.location != nil:
		return p.location.String()
	case strings.Contains(p.body, `name="password"`):
		return "password"
	case strings.Contains(p.body, `name="confirmLogout"`):
		return "confirmation"
	case strings.Contains(p.body, "You are logged out"):
		return "logged out"
	}
	return strconv.Itoa(p.status)
}

// open sends a GET, or with a form a POST. It follows no redirect.
func (v *visitor) open(target string, form url.Values, client *url.Userinfo) providerPage {
	v.Helper()
	req, err := http.NewRequestWithContext(v.Context(), http.MethodGet, target, strings.NewReader(form.Encode()))
	if err != nil {
		v.Fatal(err)
	}
	if form != nil {
		req.Method = http.MethodPost
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if secret, given := client.Password(); given {
		req.SetBasicAuth(client.Username(), url.QueryEscape(secret))
	}
	for name, value := range v.cookies {
		req.AddCookie(&http.Cookie{Name: name, Value: value})
	}
	req.Close = true
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		v.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		v.Fatal(err)
	}
	for _, c := range resp.Cookies() {
		v.cookies[c.Name] = c.Value
		if c.MaxAge < 0 {
			delete(v.cookies, c.Name)
		}
	}
	location, _ := resp.Location() // nil if there is none
	return providerPage{resp.StatusCode, location, string(body)}
}

var (
	formAction  = regexp.MustCompile(`<form[^>]* action="([^"]*)"`)
	hiddenInput = regexp.MustCompile(`<input type="hidden" name="(\w+)" value="([^"]*)"`)
)

// submit sends the form of a page: that for a password, or the confirmation of a logout.
func (v *visitor) submit(page providerPage, password string) providerPage {
	v.Helper()
	action := formAction.FindStringSubmatch(page.body)
	if action == nil {
		v.Fatalf("got %q, want a form", page.outcome())
	}
	form := url.Values{"username": {keycloak.User}, "password": {password}, "confirmLogout": {"yes"}}
	for _, input := range hiddenInput.FindAllStringSubmatch(page.body, -1) {
		form.Set(input[1], input[2])
	}
	target := html.UnescapeString(action[1])
	if origin, _, _ := strings.Cut(v.endpoints, "/realms/"); strings.HasPrefix(target, "/") {
		target = origin + target
	}
	return v.open(target, form, nil)
}

func (v *visitor) authorize(change fields) providerPage {
	v.Helper()
	return v.open(v.endpoints+"/auth?"+fields{
		"client_id": "shop", "redirect_uri": callback, "response_type": "code", "scope": "openid", "state": "a state",
		"code_challenge": oauth2.S256ChallengeFromVerifier(v.verifier), "code_challenge_method": "S256",
	}.with(change).Encode(), nil, nil)
}

// code logs in, with the password if necessary.
func (v *visitor) code(change fields) string {
	v.Helper()
	page := v.authorize(change)
	if page.outcome() == "password" {
		page = v.submit(page, keycloak.Password)
	}
	if page.outcome() != "code" {
		v.Fatalf("the login gives %q", page.outcome())
	}
	return page.location.Query().Get("code")
}

func (v *visitor) logOut(hint string, change fields) providerPage {
	v.Helper()
	return v.open(v.endpoints+"/logout?"+fields{"id_token_hint": hint, "client_id": "shop"}.with(change).Encode(), nil, nil)
}

// tokenResponse is a response of the token endpoint.
type tokenResponse struct {
	ID      string `json:"id_token"`
	Refresh string `json:"refresh_token"`
	Error   string `json:"error"`
	outcome string // the status and the error
}

func (v *visitor) redeem(code string, change fields) tokenResponse {
	v.Helper()
	return v.askTokens(fields{
		"grant_type": codeGrant, "code": code, "redirect_uri": callback, "code_verifier": v.verifier, "client_id": "shop", "client_secret": clientSecret,
	}.with(change))
}

func (v *visitor) refresh(token string) tokenResponse {
	v.Helper()
	return v.askTokens(fields{"grant_type": refreshGrant, "refresh_token": token, "client_id": "shop", "client_secret": clientSecret}.with(nil))
}

func (v *visitor) askTokens(form url.Values) (tokens tokenResponse) {
	v.Helper()
	var client *url.Userinfo
	if v.basicAuth {
		client = url.UserPassword(form.Get("client_id"), form.Get("client_secret"))
		form.Del("client_id")
		form.Del("client_secret")
	}
	page := v.open(v.endpoints+"/token", form, client)
	if err := json.Unmarshal([]byte(page.body), &tokens); err != nil {
		v.Fatalf("the token endpoint responds with %d: %v", page.status, err)
	}
	tokens.outcome = strings.TrimSpace(strconv.Itoa(page.status) + " " + tokens.Error)
	return tokens
}

type idClaims struct {
	jwt.Claims
	AuthTime int64 `json:"auth_time"`
}

// claims verifies an ID token with the provider's keys.
func (v *visitor) claims(id string) (claims idClaims) {
	v.Helper()
	var keys jose.JSONWebKeySet
	if err := json.Unmarshal([]byte(v.open(v.endpoints+"/certs", nil, nil).body), &keys); err != nil {
		v.Fatal(err)
	}
	token, err := jwt.ParseSigned(id, []jose.SignatureAlgorithm{jose.ES256, jose.RS256})
	if err == nil {
		err = token.Claims(keys, &claims)
	}
	if err != nil {
		v.Fatalf("the ID token: %v", err)
	}
	return claims
}
