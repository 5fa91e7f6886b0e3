package plugins

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/wire"
)

// What proxy-cache keeps, in bytes: in all, and of one response.
const cacheBytes, maxCached = 64 << 20, 1 << 20

const cacheStatus, accelExpires = "Apisix-Cache-Status", "X-Accel-Expires"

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

	responses responses
	id        string // keeps this configuration's responses from others, and from its next version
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
	rewritable, status := r.WantsResponse() || r.Header.Get(wire.ReplacedHeader) != "", "MISS"
	r.OnResponse(func(resp *extension.Response) {
		resp.Header.Set(cacheStatus, status)
		resp.Header.Del(accelExpires)
		if p.Hide {
			resp.Header.Del("Cache-Control")
			resp.Header.Del("Expires")
		}
	})
	disk := p.Strategy != "memory"
	if r.Upgrade || !slices.Contains(p.Methods, r.Method) {
		if disk {
			status = "BYPASS"
		}
		p.invalidate(r, key)
		return nil
	}
	var wishes directives
	if p.Control {
		wishes = directivesOf(r.Header)
	}
	keep := r.Method != http.MethodHead && !anySet(r, p.NoCache) && !wishes.has("no-store")
	switch c := p.responses.find(key, r, p.Isolate); {
	case anySet(r, p.Bypass) || wishes.has("no-store", "no-cache"):
		status, keep = "BYPASS", false // nginx would store the response, which may be personal
	case r.Header["If-Match"] != nil || r.Header["If-Unmodified-Since"] != nil: // for the upstream to evaluate
	case c == nil:
	case !time.Now().Before(c.until):
		status = "EXPIRED"
	case !c.satisfies(wishes):
		status = "STALE"
	default:
		status = "HIT"
		return c.respond(r, rewritable)
	}
	if wishes.has("only-if-cached") {
		return extension.Text(http.StatusGatewayTimeout, "")
	}
	if keep {
		// Later plugins may change the request.
		asked, began := &extension.Request{Host: r.Host, Path: r.Path, Query: r.Query, Header: r.Header.Clone()}, time.Now()
		r.OnResponse(func(resp *extension.Response) { p.keep(key, asked, began, resp) })
	}
	return nil
}

// invalidate has a successful request with an unsafe method remove the responses for its key, and those
// of all callers for the URIs that it changes (RFC 9111, section 4.4).
func (p *proxyCache) invalidate(r *extension.Request, key storeKey) {
	if slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, "QUERY"}, r.Method) {
		return
	}
	host, uri := r.Host, r.URI()
	r.OnResponse(func(resp *extension.Response) {
		if resp.Status >= http.StatusBadRequest {
			return
		}
		p.responses.remove(key)
		p.responses.remove(resourceKey(host, uri))
		base, err := url.Parse("//" + host + uri)
		if err != nil {
			return
		}
		for _, location := range slices.Concat(resp.Header["Location"], resp.Header["Content-Location"]) {
			if u, err := base.Parse(location); err == nil && strings.EqualFold(u.Host, host) {
				p.responses.remove(resourceKey(host, u.RequestURI()))
			}
		}
	})
}

func (p *proxyCache) keyOf(r *extension.Request) storeKey {
	spelling := r.UpstreamPath
	if spelling == "" && r.HasReadings() { // $uri is the same for /a%2Fb and /a/b
		spelling = r.Path
	}
	// With the scheme, or a redirect to HTTPS would be kept for HTTPS, too.
	parts := append(values(r, p.Key), p.id, r.Scheme, spelling, strconv.FormatBool(r.Method == http.MethodPost && slices.Contains(p.Methods, r.Method)))
	for _, text := range p.Key {
		parts = append(parts, fmt.Sprintf("%q", occurrences(r, text)))
	}
	if p.Isolate {
		parts = append(parts, r.Consumer())
		for _, name := range identifying(r) {
			parts = append(parts, name+":"+strings.Join(r.Header.Values(name), "\n"))
		}
	}
	return keyOf(parts...)
}

// occurrences returns all values of the header, argument or cookie that a variable names. The variable has
// only one, but upstreams differ in the spelling and the repetition that they read.
func occurrences(r *extension.Request, variable string) (all []string) {
	switch kind, name, _ := strings.Cut(variable, "_"); kind {
	case "$http":
		for _, sent := range slices.Sorted(maps.Keys(r.Header)) {
			if catalog.SameHeader(sent, name) {
				all = append(all, sent+":"+strings.Join(r.Header[sent], "\n"))
			}
		}
	case "$arg":
		return extension.Arguments(r.Query)[name]
	case "$exact": // X-Forwarded-For has one spelling, and its variable has all lines
		if !catalog.VariableNamed(name).IsForwardedFor() {
			return occurrences(r, "$"+name)
		}
	case "$cookie":
		for sent, value := range r.Cookies() {
			if sent == name {
				all = append(all, value)
			}
		}
	}
	return all
}

// identifying lists the headers that tell who the caller is.
func identifying(r *extension.Request) []string {
	lists := slices.Concat([]string{"Authorization", wire.CallerHeader}, r.Identifying, r.Header.Values(wire.AskHeader))
	names := strings.Split(strings.ToLower(strings.Join(lists, ",")), ",")
	slices.Sort(names)
	return slices.Compact(names)
}

func (p *proxyCache) keep(key storeKey, asked *extension.Request, began time.Time, resp *extension.Response) {
	h, now := resp.Header.Clone(), time.Now()
	if h["Date"] == nil {
		h.Set("Date", now.UTC().Format(http.TimeFormat))
	}
	age := initialAge(h, began, now)
	left := p.freshness(h, age)
	length, err := strconv.Atoi(h.Get("Content-Length"))
	if left <= 0 || length > maxCached || !slices.Contains(p.Statuses, resp.Status) || resp.Status == http.StatusPartialContent || resp.Status == http.StatusNotModified {
		return
	}
	c := &cached{status: resp.Status, header: h, born: now.Add(-inSeconds(age)), until: now.Add(inSeconds(left))}
	removeFraming(h)
	// These belong to one request. Private headers bring response-rewrite the values of its variables.
	maps.DeleteFunc(h, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "X-Ratelimit-") || strings.HasPrefix(name, "Proxy-Authentic") || strings.HasPrefix(strings.ToLower(name), wire.PrivateHeaderPrefix)
	})
	resp.CopyBody(func(body []byte) {
		if complete := err != nil || len(body) == length; complete && len(body) <= maxCached {
			c.body = bytes.Clone(body)
			p.responses.add(key, asked, p.Isolate, c)
		}
	})
}

// initialAge returns the age in seconds of a response that has just arrived (RFC 9111, section 4.2.3).
func initialAge(h http.Header, began, now time.Time) float64 {
	first, _, _ := strings.Cut(h.Get("Age"), ",")
	declared, _ := strconv.ParseUint(strings.TrimSpace(first), 10, 31) // 0 if malformed, the maximum if too large
	age := float64(declared) + now.Sub(began).Seconds()
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		age = max(age, float64(now.Unix()-date.Unix()-1)) // both are truncated to seconds
	}
	return age
}

// freshness returns for how many more seconds a response may be served. Its age counts against the
// lifetime that the upstream states, not against the one that is configured.
func (p *proxyCache) freshness(h http.Header, age float64) float64 {
	d := directivesOf(h)
	accel, absolute := strings.CutPrefix(h.Get(accelExpires), "@")
	accelSeconds, notAccel := strconv.Atoi(accel)
	switch {
	case d.has("private", "no-store", "no-cache"), h["Set-Cookie"] != nil && !p.Cookies, strings.Contains(strings.Join(h["Vary"], ""), "*"), accel == "0":
		return 0
	case h["Grpc-Status"] != nil: // by its Content-Type any client can have a refusal say 200
		return 0
	case p.Strategy == "memory" && !p.Control:
		return cmp.Or(p.TTL, 300)
	case p.Strategy != "memory" && notAccel == nil:
		if absolute {
			return float64(accelSeconds) - float64(time.Now().Unix())
		}
		return float64(accelSeconds)
	case d.has("s-maxage"):
		return d.seconds("s-maxage") - age
	case d.has("max-age"):
		return d.seconds("max-age") - age
	case h["Expires"] != nil || p.Control:
		until, _ := http.ParseTime(h.Get("Expires")) // a bad one is in the past
		date, err := http.ParseTime(h.Get("Date"))
		if err != nil {
			date = time.Now()
		}
		return until.Sub(date).Seconds() - age
	}
	return cmp.Or(p.TTL, 10)
}

// directives are those of Cache-Control.
type directives map[string]string

// directivesOf takes the first of a directive that is repeated (RFC 9111, section 4.2.1).
func directivesOf(h http.Header) directives {
	all := strings.Split(strings.Join(h["Cache-Control"], ","), ",")
	slices.Reverse(all)
	return parameters(strings.Join(all, ","))
}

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
