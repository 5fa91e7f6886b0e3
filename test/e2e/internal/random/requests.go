package random

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"

	"github.com/musterhq/muster/test/e2e/internal/model"
)

const date = "Mon, 21 Oct 2024 17:31:18 GMT"

// part is a header, or with a colon another part of a request, and the values that it can have.
type part struct {
	name   string
	values []string
}

var parts = []part{
	{":method", []string{"GET", "GET", "POST", "PUT", "OPTIONS", "HEAD", "DELETE"}},
	{":host", []string{"api.example.com", "www.example.com", "other.test", "none.test", "API.example.com:8080"}},
	{":path", []string{"/", "/v1", "/v1/", "/v1/users", "/v1/users/", "/v1/users/7", "/v1/users/8", "/v1/users/7/orders", "/v1/x/orders", "/v1//users", "/v1/%75sers", "/v1/../v1/users", "/v1/users%2F7"}},
	{":query", []string{"", "", "?page=2", "?page=3", "?key=ann-key", "?apikey=bob-key", "?apikey=bob-key&apikey=bad", "?page=x&key=bad", "?jwt=" + jwt(`{"key":"bob","exp":4000000000}`, secret)}},
	{":client", []string{"127.0.0.1", "127.9.0.1"}},
	{":body", []string{"", "short", `{"id":1}`, `{"id":"longer than ten"}`, `{"other":1}`}},
	{"authorization", []string{
		"", "Basic " + encoded("ann:pass"), "basic " + encoded("bob:pass"), "Basic " + encoded("ann:bad"), "Basic " + strings.TrimRight(encoded("bob:pass\r\n"), "="),
		"Bearer " + jwt(`{"key":"ann","exp":4000000000}`, secret), jwt(`{"key":"bob"}`, secret), "Bearer " + jwt(`{"key":"ann","exp":4000000000}`, "forged"),
		"Bearer " + jwt(`{"key":"ann","plan":{"exp":4000000000},"exp":1000}`, secret), "Bearer " + jwt(`{"key":"ann","exp":"4000000000"}`, secret),
		"Bearer " + jwt(`{"key":"ann","nbf":4000000000,"exp":4000000001}`, secret),
		signature("ann", secret), signature("bob", secret), signature("ann", "forged"),
		"Bearer " + model.ProviderToken, "Bearer $jwt(sub=ann aud=shop exp=-3600)", "Bearer denied",
	}},
	{"apikey", []string{"", "ann-key", "bob-key", "bad"}},
	{"x-key", []string{"", "ann-key", "bob-key"}},
	{"x-jwt", []string{"", jwt(`{"key":"ann","exp":4000000000}`, secret), jwt(`{"key":"ann","exp":1000}`, secret)}},
	{"x-token", []string{"", "admin", "guest", "no-role"}},
	{"x-role", []string{"", "admin"}},
	{"x-consumer-username", []string{"", "ann"}},
	{"x-id-token", []string{"", "forged"}},
	{"x-client", []string{"", "192.0.2.7", "192.0.2.66", "192.0.2.7:5123", "2001:db8::1", "nobody"}},
	{"x-forwarded-for", []string{"", "192.0.2.7", "192.0.2.66:5123", "127.0.0.5, 192.0.2.7", "192.0.2.66, 10.1.2.3"}},
	{"x-env", []string{"", "prod", "test"}},
	{"cookie", []string{"", "beta=1", "a=b; beta=3", "beta=1; beta=3", "beta=3; beta=1", "csrf=" + encoded(`{"random":0.5,"expires":4000000000,"sign":"00"}`)}},
	{"csrf", []string{"", encoded(`{"random":0.5,"expires":4000000000,"sign":"00"}`)}},
	{"user-agent", []string{"", "curl/8", "a bot", "not curl/8"}},
	{"referer", []string{"", "https://a.test/x", "http://www.example.com:8080/", "https://b.test/?a.test", "a.test"}},
	{"origin", []string{"", "https://a.test", "https://c.test"}},
	{"access-control-request-method", []string{"", "PUT"}},
}

func encoded(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

func jwt(claims, secret string) string {
	encode := base64.RawURLEncoding.EncodeToString
	signed := encode([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + encode([]byte(claims))
	return signed + "." + encode(model.Sign(secret, signed))
}

func signature(keyID, secret string) string {
	mac := model.Sign(secret, keyID+"\ndate: "+date+"\n")
	return fmt.Sprintf(`Signature keyId=%q,algorithm="hmac-sha256",headers="date",signature=%q`, keyID, encoded(string(mac)))
}

// draw has a value for each of the parts.
type draw []string

func newDraw(r *rand.Rand) draw {
	d := make(draw, len(parts))
	for i, p := range parts {
		d[i] = oneOf(r, p.values)
	}
	return d
}

func (d draw) with(part int, value string) draw {
	d = slices.Clone(d)
	d[part] = value
	return d
}

func (d draw) request() model.Request {
	r := model.Request{Method: d[0], Host: d[1], Target: d[2] + d[3], Client: d[4], Header: map[string]string{"date": date}}
	if r.Method == http.MethodPost || r.Method == http.MethodPut {
		r.Body = d[5]
	}
	for i, p := range parts {
		if d[i] != "" && !strings.HasPrefix(p.name, ":") {
			r.Header[p.name] = d[i]
		}
	}
	return r
}

// Request returns a request that some route of a Config may take.
func Request(r *rand.Rand) model.Request { return newDraw(r).request() }

// Requests returns requests for a configuration. Few arbitrary ones would pass several guards. So for
// each route it looks for one that gets as far as possible, and adds some that differ from it in one
// part and that APISIX treats differently.
func Requests(r *rand.Rand, m *model.Model) []model.Request {
	var all []model.Request
	for _, route := range m.Routes() {
		all = append(all, Request(r))
		if best := furthest(r, m, route); best != nil {
			all = append(all, neighbours(r, m, best)...)
			all = append(all, best.request(), best.request()) // for limits
		}
	}
	return all
}

// furthest searches for a request that passes most plugins of a route. It returns nil if it finds none
// that the route takes.
func furthest(r *rand.Rand, m *model.Model, route string) draw {
	var best draw
	most := -1
	for range 250 {
		var next draw
		if i := r.IntN(len(parts)); best == nil {
			next = newDraw(r)
		} else {
			next = best.with(i, oneOf(r, parts[i].values))
		}
		d := m.Decide(next.request())[0]
		if d.Backend != "" {
			d.Passed += 100
		}
		if d.Route == route && d.Passed >= most {
			best, most = next, d.Passed
		}
	}
	return best
}

// neighbours returns requests that differ from one in a single part: for each decision that a part can
// bring about, one for other routes and up to two for the same.
func neighbours(r *rand.Rand, m *model.Model, of draw) []model.Request {
	type effect struct{ part, route, responder, backend, consumer, role string }
	effectOf := func(part string, d model.Decision) effect {
		return effect{part, d.Route, d.Responder, d.Backend, d.Header["x-consumer-username"], d.Header["x-role"]}
	}
	own := m.Decide(of.request())[0]
	taken := map[effect]int{}
	var all []model.Request
	for i, p := range parts {
		for _, value := range shuffled(r, p.values) {
			request := of.with(i, value).request()
			e, limit := effectOf(p.name, m.Decide(request)[0]), 2
			switch {
			case e.route != own.Route:
				e, limit = effect{part: p.name}, 1
			case e == effectOf(p.name, own) && r.IntN(30) != 0: // a few, which the data planes might not ignore
				continue
			}
			if taken[e]++; taken[e] <= limit {
				all = append(all, request)
			}
		}
	}
	return all
}
