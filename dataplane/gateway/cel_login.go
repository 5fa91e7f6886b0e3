package gateway

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"github.com/musterhq/muster/internal/openid"
)

var (
	flowCookieName = regexp.MustCompile(`(login_[0-9a-f]+_)state(\.[0-9a-f-]+)=`)
	callbackPath   = regexp.MustCompile(`^request\.url_path( == |\.endsWith)\('([^']*)'\)`)
)

// loginExpression is newExpression for the expressions of the plugins that authenticate. It returns nil for others.
func loginExpression(text string) func(*exchange, http.Header) string {
	switch text {
	case openid.BearerExpression:
		return bearerReplacement
	case openid.NoFlowExpression:
		return func(x *exchange, _ http.Header) string {
			if crowdedCookies(x) == "" || !inBackground(x) {
				return ""
			}
			return openid.NoFlowCookie
		}
	case openid.DropStateExpression:
		return dropOldestFlow("state")
	case openid.DropVerifierExpression:
		return dropOldestFlow("verifier")
	case openid.NoPageExpression:
		return logoutWithoutPage("")
	case openid.KeepIDTokenExpression, openid.RefreshInTimeExpression:
		return func(*exchange, http.Header) string { return "" } // loginRequest.keep gives the cookies these lifetimes
	}
	for _, recognize := range []func(string) func(*exchange, http.Header) string{tokenExpression, keyExpression} {
		if f := recognize(text); f != nil {
			return f
		}
	}
	m := callbackPath.FindStringSubmatch(text)
	if m == nil || text != fmt.Sprintf(openid.CallbackExpression, m[1], m[2]) {
		return nil
	}
	return func(x *exchange, _ http.Header) string {
		if x.path == m[2] || (m[1] == ".endsWith" && strings.HasSuffix(x.path, m[2])) {
			return openid.CallbackCookie
		}
		return ""
	}
}

func bearerReplacement(x *exchange, _ http.Header) string {
	value := strings.Join(x.in.Header["Authorization"], ",")
	switch scheme, token, found := strings.Cut(value, " "); {
	case scheme == "Bearer":
	case found && strings.EqualFold(scheme, "bearer"):
		return bearerPrefix + token
	case strings.Contains(value, "earer "):
		return openid.NoBearer
	}
	return ""
}

// logoutWithoutPage gives the URL of a logout at the provider, with suffix in place of openid.PageParameter and its value.
func logoutWithoutPage(suffix string) func(*exchange, http.Header) string {
	return func(x *exchange, resp http.Header) string {
		at := resp.Get("Location")
		i := strings.LastIndex(at, openid.PageParameter)
		if x.reason != loggedOut || i < 0 {
			return ""
		}
		return at[:i] + suffix
	}
}

func dropOldestFlow(cookie string) func(*exchange, http.Header) string {
	return func(x *exchange, _ http.Header) string {
		m := flowCookieName.FindStringSubmatch(crowdedCookies(x))
		if m == nil || inBackground(x) {
			return ""
		}
		return m[1] + cookie + m[2] + openid.Deleted
	}
}

// crowdedCookies returns the cookies of a browser that starts one login too many, else "".
func crowdedCookies(x *exchange) string {
	if x.reason != sentToProvider {
		return ""
	}
	if cookies := strings.Join(x.in.Header["Cookie"], ","); strings.Count(cookies, "_state.") >= openid.MaxFlows {
		return cookies
	}
	return ""
}

// inBackground reports whether a browser says that it will not show the response as a page.
func inBackground(x *exchange) bool {
	mode, given := x.headerValue("Sec-Fetch-Mode")
	return given && mode != "navigate"
}
