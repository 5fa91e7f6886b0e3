package plugins

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

// What proxy-cache keeps, in bytes: in all, and of one response.
const cacheBytes, maxCached = 64 << 20, 1 << 20

const cacheStatus = "Apisix-Cache-Status"

type proxyCache struct {
	Strategy string   `json:"cache_strategy"`
	TTL      float64  `json:"cache_ttl"`
	Key      []string `json:"cache_key"`
	Methods  []string `json:"cache_method"`
	Statuses []int    `json:"cache_http_status"`
	Bypass   []string `json:"cache_bypass"`
	NoCache  []string `json:"no_cache"`
	Control  bool     `json:"cache_control"`
	Cookies  bool     `json:"cache_set_cookie"`
	Isolate  bool     `json:"consumer_isolation"`
	Hide     bool     `json:"hide_cache_headers"`

	responses *store[*cached]
	id        string // keeps this configuration's responses from others, and from its next version
}

type cached struct {
	status  int
	header  http.Header
	body    []byte
	variant storeKey
	at      time.Time
	ttl     float64
}

func (p *proxyCache) prepare() error {
	p.id = rand.Text()
	return nil
}

func (p *proxyCache) Request(_ context.Context, r *extension.Request) *extension.Response {
	key := p.keyOf(r)
	if r.Method == "PURGE" {
		if p.responses.remove(key) {
			return extension.Text(http.StatusOK, "")
		}
		return extension.Text(http.StatusNotFound, "")
	}
	status := "MISS"
	r.OnResponse(func(resp *extension.Response) {
		resp.Header.Set(cacheStatus, status)
		if p.Hide {
			resp.Header.Del("Cache-Control")
			resp.Header.Del("Expires")
		}
	})
	var wishes directives
	if p.Control {
		wishes = directivesOf(r.Header)
	}
	switch c, found := p.responses.get(key); {
	case r.Upgrade || !slices.Contains(p.Methods, r.Method):
	case anySet(r, p.Bypass) || wishes.has("no-store", "no-cache"):
		status = "BYPASS"
	case found && c.variant == variantOf(r.Header, c.header) && c.freshFor(wishes):
		status = "HIT"
		hit := &extension.Response{Status: c.status, Header: c.header.Clone(), Body: c.body}
		hit.Header.Set("Age", strconv.Itoa(int(time.Since(c.at).Seconds())))
		return hit
	case wishes.has("only-if-cached"):
		return extension.Text(http.StatusGatewayTimeout, "")
	case r.Method != http.MethodHead && !anySet(r, p.NoCache):
		asked := r.Header.Clone() // later plugins may change it
		r.OnResponse(func(resp *extension.Response) { p.keep(key, asked, resp) })
	}
	return nil
}

func (p *proxyCache) keyOf(r *extension.Request) storeKey {
	// With the scheme, or a redirect to HTTPS would be kept for HTTPS, too.
	parts := append(values(r, p.Key), p.id, r.Scheme, strconv.FormatBool(r.Method == http.MethodPost))
	if p.Isolate {
		parts = append(parts, r.Consumer())
		for _, name := range identifying(r) {
			parts = append(parts, name+":"+strings.Join(r.Header.Values(name), "\n"))
		}
		for name, value := range r.Cookies() {
			if strings.HasPrefix(name, "login_") && strings.HasSuffix(name, "_id") { // of openid-connect
				parts = append(parts, name+"="+value)
			}
		}
	}
	return keyOf(parts...)
}

// identifying lists the headers that tell who the caller is.
func identifying(r *extension.Request) []string {
	lists := slices.Concat([]string{"Authorization"}, r.Identifying, r.Header.Values(wire.AskHeader))
	names := strings.Split(strings.ToLower(strings.Join(lists, ",")), ",")
	slices.Sort(names)
	return slices.Compact(names)
}

func (p *proxyCache) keep(key storeKey, asked http.Header, resp *extension.Response) {
	h := resp.Header.Clone()
	length, _ := strconv.Atoi(h.Get("Content-Length"))
	c := &cached{status: resp.Status, header: h, variant: variantOf(asked, h), at: time.Now(), ttl: p.lifetime(h)}
	if c.ttl <= 0 || length > maxCached || !slices.Contains(p.Statuses, c.status) || c.status == http.StatusPartialContent || c.status == http.StatusNotModified {
		return
	}
	removeFraming(h)
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, "X-Ratelimit-") })
	resp.CopyBody(func(body []byte) {
		if len(body) <= maxCached {
			c.body = bytes.Clone(body)
			p.responses.put(key, c, len(body)+len(textOf(h)), c.ttl)
		}
	})
}

// lifetime returns for how many seconds a response is kept.
func (p *proxyCache) lifetime(h http.Header) float64 {
	d := directivesOf(h)
	switch {
	case d.has("private", "no-store", "no-cache"), h["Set-Cookie"] != nil && !p.Cookies, strings.Contains(strings.Join(h["Vary"], ""), "*"):
		return 0
	case h["Grpc-Status"] != nil: // by its Content-Type any client can have a refusal say 200
		return 0
	case p.Strategy == "memory" && !p.Control:
		return cmp.Or(p.TTL, 300)
	case d.has("s-maxage"):
		return d.seconds("s-maxage")
	case d.has("max-age"):
		return d.seconds("max-age")
	case h["Expires"] != nil || p.Control:
		until, _ := http.ParseTime(h.Get("Expires")) // a bad one is in the past
		return time.Until(until).Seconds()
	}
	return cmp.Or(p.TTL, 10)
}

func (c *cached) freshFor(wishes directives) bool {
	age := time.Since(c.at).Seconds()
	return (!wishes.has("max-age") || age <= wishes.seconds("max-age")) && c.ttl-age >= wishes.seconds("min-fresh")
}

// variantOf sums up the headers of a request on which a response depends.
func variantOf(request, response http.Header) storeKey {
	names := strings.Split(strings.Join(response["Vary"], ","), ",")
	if response["Content-Encoding"] != nil {
		names = append(names, "Accept-Encoding")
	}
	for i, name := range names {
		names[i] = strings.Join(request.Values(strings.TrimSpace(name)), ",")
	}
	return keyOf(names...)
}

// directives are those of Cache-Control.
type directives map[string]string

func directivesOf(h http.Header) directives { return parameters(strings.Join(h["Cache-Control"], ",")) }

func (d directives) has(anyOf ...string) bool {
	return slices.ContainsFunc(anyOf, func(name string) bool { _, ok := d[name]; return ok })
}

func (d directives) seconds(name string) float64 {
	n, _ := strconv.Atoi(d[name])
	return float64(n)
}

// values replaces the variables in a list of texts and variables.
func values(r *extension.Request, list []string) []string {
	list = slices.Clone(list)
	for i, text := range list {
		if name, ok := strings.CutPrefix(text, "$"); ok {
			list[i] = r.Var(name)
		}
	}
	return list
}

func anySet(r *extension.Request, list []string) bool {
	return slices.ContainsFunc(values(r, list), func(v string) bool { return v != "" && v != "0" })
}
