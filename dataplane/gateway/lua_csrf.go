package gateway

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/musterhq/muster/wire"
)

// csrfGuard does what the script behind wire.CSRFScript does.
type csrfGuard struct{}

func (csrfGuard) begin() activeFilter { return &csrfRequest{} }

// csrfRequest is one request, whose response gets a cookie.
type csrfRequest struct{ cookie string }

var csrfHeader = http.CanonicalHeaderKey(wire.CSRFHeader)

func (c *csrfRequest) request(x *exchange) *reply {
	if x.route == nil || x.route.metadata[wire.CSRF] == nil {
		return nil
	}
	settings := x.route.metadata[wire.CSRF].GetFields()
	name, seconds := settings["name"].GetStringValue(), int64(settings["expires"].GetNumberValue())
	key, _ := x.headerValue(csrfHeader)
	delete(x.in.Header, csrfHeader)
	now, ends := x.gw.now().Unix(), int64(0)
	if seconds > 0 {
		ends = now + seconds
	}
	var random [8]byte
	_, _ = rand.Read(random[:]) // never fails
	token := fmt.Sprintf("%d.%x%x", ends, random, now)
	c.cookie = name + "=" + token + "." + csrfSignature(key, token) + ";path=/;SameSite=Lax"
	if seconds > 0 {
		c.cookie += ";Max-Age=" + strconv.FormatInt(seconds, 10)
	}
	if method, _ := x.headerValue(":method"); method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions {
		return nil
	}
	if fault := csrfFault(x, name, key, now, seconds); fault != "" {
		return &reply{status: http.StatusUnauthorized, body: `{"error_msg":"` + fault + `"}`, header: http.Header{"Content-Type": {"application/json"}}}
	}
	return nil
}

func (c *csrfRequest) response(_ *exchange, h http.Header) {
	if c.cookie != "" {
		h["Set-Cookie"] = append(h["Set-Cookie"][:len(h["Set-Cookie"]):len(h["Set-Cookie"])], c.cookie)
	}
}

func csrfSignature(key, token string) string {
	m := hmac.New(sha256.New, []byte(key))
	m.Write([]byte(token))
	return hex.EncodeToString(m.Sum(nil))
}

// csrfFault says what is wrong with the token of a request.
func csrfFault(x *exchange, name, key string, now, seconds int64) string {
	token, _ := x.headerValue(headerName(name))
	kept, has := x.cookie(name)
	end := strings.LastIndexByte(token, '.')
	switch {
	case token == "":
		return "no csrf token in headers"
	case !has:
		return "no csrf cookie"
	case token != kept:
		return "csrf token mismatch"
	case end < 0 || !hmac.Equal([]byte(token[end+1:]), []byte(csrfSignature(key, token[:end]))), csrfExpired(token[:end], now, seconds):
		return "Failed to verify the csrf token signature"
	}
	return ""
}

// csrfExpired reports whether a token, without its signature, is too old for a route. Tokens of
// release 0.2 only say when they end.
func csrfExpired(token string, now, seconds int64) bool {
	const randomDigits = 16
	text, rest, _ := strings.Cut(token, ".")
	if len(rest) > randomDigits {
		issued, err := strconv.ParseInt(rest[randomDigits:], 16, 64)
		return err != nil || seconds > 0 && now >= issued+seconds
	}
	ends, err := strconv.ParseInt(text, 10, 64)
	return err != nil || ends != 0 && now >= ends
}
