package gateway

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/internal/jwtauth"
	"github.com/musterhq/muster/wire"
)

// Headers between the filters that identify consumers by their tokens.
var (
	consumerHeader = http.CanonicalHeaderKey("x-consumer-username")
	keyHeader      = http.CanonicalHeaderKey(wire.PrivateHeaderPrefix + "key")
	tokenHeader    = http.CanonicalHeaderKey(wire.TokenHeader)
	payloadHeader  = http.CanonicalHeaderKey(wire.PayloadHeader)
)

// tokenFinder does what the script behind wire.TokenScript does: it has the next filter look for the
// consumer that a token names.
type tokenFinder struct{}

func (tokenFinder) request(x *exchange) *reply {
	if x.route == nil || x.route.metadata[wire.JWTToken] == nil {
		return nil
	}
	place := x.route.metadata[wire.JWTToken].GetFields()["place"].GetStructValue().GetFields()
	other, precedes := http1.FirstValue(x.in.Header, keyHeader), "before key-auth" // the credentials that another plugin has found
	if strings.HasPrefix(other, "Bearer  basic/") {
		precedes = "before basic-auth"
	}
	if other != "" && !place[precedes].GetBoolValue() {
		return nil
	}
	lines := x.in.Header[headerName(place["header"].GetStringValue())]
	if len(lines) == 0 {
		lines = queryValues(x.query, place["query"].GetStringValue())
	}
	token, found := strings.Join(lines, ","), len(lines) > 0 // a second one must not go upstream unverified
	if !found {
		name := place["cookie"].GetStringValue()
		if token, found = x.cookie(name); found && place["hide"].GetBoolValue() {
			x.removeCookie(name)
		}
	}
	if !found {
		if name := place["anonymous"].GetStringValue(); name != "" && other == "" {
			x.in.Header[keyHeader] = []string{"Bearer  anonymous/" + name}
		}
		return nil
	}
	if len(token) > 7 && strings.EqualFold(token[:7], "bearer ") {
		token = token[7:]
	}
	claims := jwtauth.Claims(token)
	for _, name := range place["required"].GetListValue().GetValues() {
		if claims[name.GetStringValue()] == nil {
			return nil
		}
	}
	if key, ok := claims[place["claim"].GetStringValue()].(string); ok {
		x.in.Header[tokenHeader] = []string{token}
		x.in.Header[keyHeader] = []string{"Bearer  jwt/" + key}
	}
	return nil
}

func (tokenFinder) response(*exchange, http.Header) {}

// queryValues returns the values of a parameter, percent-decoded.
func queryValues(query, name string) (values []string) {
	for part := range strings.SplitSeq(query, "&") {
		if key, value, _ := strings.Cut(part, "="); percentDecode(key) == name {
			values = append(values, percentDecode(value))
		}
	}
	return values
}

// tokenVerifier does what the script behind wire.SignatureScript does: it verifies the token as the
// consumer's entry says, and leaves its payload if the route asks for that.
type tokenVerifier struct{}

func (tokenVerifier) request(x *exchange) *reply {
	consumer, _ := x.headerValue(consumerHeader)
	entry := strings.Fields(consumer)
	if len(entry) != 4 {
		return nil
	}
	token, _ := x.headerValue(tokenHeader)
	delete(x.in.Header, consumerHeader)
	delete(x.in.Header, tokenHeader)
	grace, err := strconv.ParseFloat(entry[2], 64)
	if err != nil || !jwtauth.Timely(jwtauth.Claims(token), float64(x.gw.now().Unix()), grace) || !jwtauth.Signed(token, entry[1], entry[3]) {
		return &reply{status: http.StatusUnauthorized, body: "Client authentication failed.", reason: byScript}
	}
	x.in.Header[consumerHeader] = []string{entry[0]}
	if x.route == nil {
		return nil
	}
	if prefix := x.route.metadata[wire.JWTSignature].GetFields()[wire.PayloadKey].GetStringValue(); prefix != "" {
		x.in.Header[payloadHeader] = []string{prefix + strings.Split(token, ".")[1]} // a signed token has three parts
	}
	return nil
}

func (tokenVerifier) response(*exchange, http.Header) {}
