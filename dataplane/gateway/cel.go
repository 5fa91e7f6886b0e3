package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/wire"
)

// byMethod is an expression that gives one text for some methods and another for the rest.
var byMethod = regexp.MustCompile(`^request\.method in \[((?:'[A-Z]+'(?:, )?)+)\] \? '([^']*)' : '([^']*)'$`)

// trustedHeaderExpression gives the value of a header if the connection comes from
// certain addresses. Servers of earlier versions write it.
var trustedHeaderExpression = regexp.MustCompile(`^source\.address\.matches\(r'([^']*)'\) && '([a-z0-9-]+)' in request\.headers \? request\.headers\['([a-z0-9-]+)'\] : ''$`)

// These are wire.IfHeaderExpression, LogoutExpression, CookieExpression, AddressExpression and ChallengeExpression.
var (
	ifHeader       = regexp.MustCompile(`^'([a-z0-9-]+)' in request\.headers \? '([^']*)' : ''$`)
	afterLogout    = regexp.MustCompile(`^response\.code_details == 'oauth\.sign_out' \? '([^']*)' : ''$`)
	cookieValue    = regexp.MustCompile(`^'cookie' in request\.headers && request\.headers\['cookie'\]\.contains\('([a-z0-9_]+)='\) \? re\.capture\(request\.headers\['cookie'\], '\(\?:\.\*; \*\)\?([a-z0-9_]+)=\(\[\^;\]\*\)\.\*'\) : ''$`)
	addressHeader  = regexp.MustCompile(`^'([a-z0-9-]+)' in request\.headers && request\.headers\['[a-z0-9-]+'\]\.matches\('\^\[0-9a-fA-F\]\*\[\.:\]\[0-9a-fA-F\.:\]\+\$'\) \? request\.headers\['([a-z0-9-]+)'\] : ''$`)
	onUnauthorized = regexp.MustCompile(`^response\.code == 401 \? '([^']*)' : ''$`)
)

// newExpression returns in Go what an expression of the compiler does: the gateway has no CEL
// interpreter and recognises expressions by their text.
func newExpression(text string) (func(*exchange, http.Header) string, error) {
	switch text {
	case wire.HostExpression, wire.BytewiseHostExpression:
		return func(x *exchange, _ http.Header) string { host, _ := splitPort(x.host); return strings.ToLower(host) }, nil
	case wire.PathExpression, wire.CheckedPathExpression: // exchange.refusal has checked the method and the escapes
		return func(x *exchange, _ http.Header) string { return withoutParameters(x.path) }, nil
	case wire.StrictPathExpression, wire.PooledPathExpression:
		return strictPath, nil
	case wire.PortExpression, wire.OtherPortExpression: // writing the same port again changes nothing
		return func(x *exchange, _ http.Header) string { _, port := splitPort(x.host); return port }, nil
	case wire.LastSegmentExpression:
		return func(x *exchange, _ http.Header) string { return x.path[strings.LastIndexByte(x.path, '/')+1:] }, nil
	case wire.SlashesExpression:
		return func(x *exchange, _ http.Header) string {
			if hasReadings(x.path) {
				return "1"
			}
			return ""
		}, nil
	case wire.QueryExpression:
		return func(x *exchange, _ http.Header) string { return x.query }, nil
	case wire.QueryMarkExpression:
		return func(x *exchange, _ http.Header) string {
			if x.query == "" {
				return ""
			}
			return "?"
		}, nil
	case wire.BasicExpression:
		return func(x *exchange, _ http.Header) string {
			if v, _ := x.headerValue("Authorization"); strings.HasPrefix(v, "Basic ") {
				return v
			}
			return ""
		}, nil
	case wire.AnyCaseBasicExpression:
		return anyCaseBasic, nil
	case wire.RouteChallengeExpression:
		return func(x *exchange, _ http.Header) string {
			if cmp.Or(x.oldStatus, x.status) != http.StatusUnauthorized {
				return ""
			}
			challenge := x.parameter(wire.Credentials, wire.ChallengeKey)
			if key, _ := x.headerValue(keyHeader); challenge == nil && strings.HasPrefix(key, wire.BasicKeyPrefix) {
				return wire.BasicChallenge
			}
			return challenge.GetStringValue()
		}, nil
	case wire.AbortedExpression:
		return func(x *exchange, _ http.Header) string {
			if x.reason == "fault_filter_abort" {
				return "1"
			}
			return ""
		}, nil
	case wire.PlainPathExpression:
		plain := regexp.MustCompile("^" + wire.PlainPath + "$")
		return func(x *exchange, _ http.Header) string { return plain.ReplaceAllString(x.path, "$1") }, nil
	case wire.LogoutAtProviderExpression:
		return logoutWithoutPage(openid.PageParameter), nil
	case wire.LastForwardedExpression:
		return func(x *exchange, _ http.Header) string {
			all := strings.Split(strings.Join(x.in.Header["X-Forwarded-For"], ","), ",")
			return strings.TrimSpace(all[max(len(all)-2, 0)])
		}, nil
	case wire.TokenExpression:
		return func(x *exchange, _ http.Header) string {
			value, _ := x.headerValue("Authorization")
			_, token, _ := strings.Cut(value, " ")
			return token
		}, nil
	}
	if f := loginExpression(text); f != nil {
		return f, nil
	}
	if m := byMethod.FindStringSubmatch(text); m != nil {
		return func(x *exchange, _ http.Header) string {
			if strings.Contains(m[1], "'"+x.method+"'") {
				return m[2]
			}
			return m[3]
		}, nil
	}
	if m := extraction.FindStringSubmatch(text); m != nil {
		return newExtraction(m)
	}
	if m := matchingExtraction.FindStringSubmatch(text); m != nil {
		return newExtraction(m)
	}
	if parameter, is := charsetOf(text); is {
		isText := rememberLast(textTypes.MatchString)
		return func(_ *exchange, resp http.Header) string {
			if isText(http1.FirstValue(resp, "Content-Type")) {
				return parameter
			}
			return ""
		}, nil
	}
	if m := ifHeader.FindStringSubmatch(text); m != nil {
		name := headerName(m[1])
		return func(x *exchange, _ http.Header) string {
			if _, has := x.headerValue(name); has {
				return m[2]
			}
			return ""
		}, nil
	}
	if m := afterLogout.FindStringSubmatch(text); m != nil {
		literal := strings.ReplaceAll(m[1], openid.EscapedPercent, "%")
		return func(x *exchange, _ http.Header) string {
			if x.reason == loggedOut {
				return literal
			}
			return ""
		}, nil
	}
	if m := cookieValue.FindStringSubmatch(text); m != nil && m[1] == m[2] {
		return func(x *exchange, _ http.Header) string { return parseCookies(x.in.Header["Cookie"]).get(m[1]) }, nil
	}
	if m := addressHeader.FindStringSubmatch(text); m != nil && m[1] == m[2] {
		name := headerName(m[1])
		return func(x *exchange, _ http.Header) string { return strings.Join(x.in.Header[name], ",") }, nil
	}
	if m := onUnauthorized.FindStringSubmatch(text); m != nil {
		return func(x *exchange, _ http.Header) string {
			if cmp.Or(x.oldStatus, x.status) == http.StatusUnauthorized {
				return m[1]
			}
			return ""
		}, nil
	}
	trusted := trustedHeaderExpression.FindStringSubmatch(text)
	if trusted == nil || trusted[2] != trusted[3] {
		return nil, fmt.Errorf("expression %q is not supported", text)
	}
	from, err := regexp.Compile(trusted[1])
	if err != nil {
		return nil, fmt.Errorf("expression %q: %w", text, err)
	}
	header := headerName(trusted[2])
	return func(x *exchange, _ http.Header) string {
		if x.in.Header[header] == nil || !from.MatchString(x.peer.String()) {
			return ""
		}
		return strings.Join(x.in.Header[header], ",")
	}, nil
}

var (
	twoCredentials = regexp.MustCompile(wire.TwoCredentialsPattern)
	ntlmMessage    = regexp.MustCompile(wire.NTLMPattern)
	textTypes      = regexp.MustCompile(wire.TextTypesPattern)
)

// rememberLast returns matches with a cache of one result. It is safe for concurrent use.
func rememberLast(matches func(string) bool) func(string) bool {
	type result struct {
		of string
		is bool
	}
	var last atomic.Pointer[result]
	return func(s string) bool {
		r := last.Load()
		if r == nil || r.of != s {
			r = &result{strings.Clone(s), matches(s)}
			last.Store(r)
		}
		return r.is
	}
}

// strictPath is wire.PooledPathExpression. Unlike Envoy, the gateway also knows the lines of Authorization.
func strictPath(x *exchange, _ http.Header) string {
	lines := x.in.Header["Authorization"]
	if x.method == http.MethodTrace || len(lines) > 1 || (len(lines) == 1 && refusedAuthorization(lines[0])) {
		return wire.RefusedPath
	}
	return withoutParameters(x.path)
}

// refusedAuthorization reports whether an Authorization has two credentials or an NTLM message. Ordinary ones reach no regular expression.
func refusedAuthorization(value string) bool {
	if strings.Contains(value, ",") && twoCredentials.MatchString(value) {
		return true
	}
	return value != "" && (value[0] == 'N' || value[0] == 'n') && ntlmMessage.MatchString(value)
}

// charsetOf returns what has been put into wire.CharsetExpression.
func charsetOf(expression string) (parameter string, is bool) {
	before, after, _ := strings.Cut(wire.CharsetExpression, "%s")
	parameter, begins := strings.CutPrefix(expression, before)
	parameter, ends := strings.CutSuffix(parameter, after)
	return parameter, begins && ends
}

// anyCaseBasic is wire.AnyCaseBasicExpression.
func anyCaseBasic(x *exchange, _ http.Header) string {
	scheme, rest, found := strings.Cut(strings.Join(x.in.Header["Authorization"], ","), " ")
	if !found || len(scheme) != len("Basic") || !strings.EqualFold(scheme, "Basic") { // folding alone takes U+017F for s
		return ""
	}
	return "Basic " + rest
}

// The patterns of wire.RouteAddressExpression. In Go a dot also matches invalid UTF-8.
var (
	addressPattern       = regexp.MustCompile(wire.AddressPattern)
	lastForwardedPattern = regexp.MustCompile(strings.ReplaceAll(wire.LastForwardedPattern, `\C`, `(?s:.)`))
)

// claimedClient is wire.RouteAddressExpression.
func claimedClient(x *exchange, _ http.Header) string {
	name, pattern := x.parameter(wire.RealIP, wire.HeaderKey).GetStringValue(), addressPattern
	if name == "x-forwarded-for" {
		pattern = lastForwardedPattern
	}
	values := x.in.Header[headerName(name)]
	if values == nil {
		values = x.in.Header[headerName(x.parameter(wire.RealIP, wire.SpellingKey).GetStringValue())]
	}
	m := pattern.FindStringSubmatch(strings.Join(values, ","))
	if m == nil {
		return ""
	}
	return m[1] + m[2] + m[3]
}

// parameter returns a value in a part of the route's metadata, nil if it is missing.
func (x *exchange) parameter(part, key string) *structpb.Value {
	if x.route == nil {
		return nil
	}
	return x.route.metadata[part].GetFields()[key]
}

// withoutParameters removes from each segment of a path what follows a `;`. See
// wire.PathExpression.
func withoutParameters(path string) string {
	if !strings.Contains(path, ";") {
		return path
	}
	segments := strings.Split(path, "/")
	n := 0
	for i, s := range segments {
		name, _, has := strings.Cut(s, ";")
		if !has {
			continue
		}
		if n++; n > 5 || name == "." || name == ".." || name == "" && i < len(segments)-1 {
			return wire.RefusedPath
		}
		segments[i] = name
	}
	return strings.Join(segments, "/")
}

// splitPort splits a Host into name and port. Both are empty if the port is no number.
func splitPort(host string) (name, port string) {
	colon := strings.LastIndexByte(host, ':')
	if colon < 0 || strings.HasSuffix(host, "]") {
		return host, ""
	}
	if strings.Trim(host[colon+1:], "0123456789") != "" {
		return "", ""
	}
	return host[:colon], host[colon+1:]
}
