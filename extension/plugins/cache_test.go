package plugins

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/extension"
)

// cacheStep is a request after a pause. Header lines are separated by "|". want is the cache status,
// the status and then texts that the headers or the body must contain, or with "!" must not.
type cacheStep struct {
	after                   time.Duration
	request, upstream, want string
	status                  int
}

func cacheHeader(lines string) http.Header {
	h := http.Header{}
	for line := range strings.SplitSeq(lines, "|") {
		if name, value, ok := strings.Cut(line, ":"); ok {
			h.Add(name, strings.TrimSpace(value))
		}
	}
	return h
}

func (s cacheStep) run(t *testing.T, p *proxyCache) {
	time.Sleep(s.after)
	first, lines, _ := strings.Cut(s.request, "|")
	method, uri, _ := strings.Cut(cmp.Or(first, "GET /a"), " ")
	r := &extension.Request{Method: method, Host: "shop.test", Header: cacheHeader(lines)}
	r.Path, r.Query, _ = strings.Cut(uri, "?")
	resp := p.Request(t.Context(), r)
	if resp == nil {
		resp = &extension.Response{Status: cmp.Or(s.status, http.StatusOK), Header: cacheHeader(s.upstream), Body: []byte("0123456789")}
	}
	r.Respond(resp)
	if _, err := resp.Pass(resp.Body, true); err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprintf("%s|%d|%v|body=%s.", resp.Header.Get(cacheStatus), resp.Status, resp.Header, resp.Body)
	for want := range strings.SplitSeq(s.want, " ") {
		if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
			t.Errorf("%+v: got %s", s, got)
		}
	}
}

// The expected values are those of RFC 9110 and 9111, and for Apisix-Cache-Status those of APISIX.
func TestProxyCache(t *testing.T) {
	const (
		s     = time.Second
		start = "Sat, 01 Jan 2000 00:00:00 GMT" // of synctest's clock
		early = "Fri, 31 Dec 1999 23:59:00 GMT"
	)
	for name, c := range map[string]struct {
		memory, control bool
		steps           []cacheStep
	}{
		"Age counts": {steps: []cacheStep{
			{upstream: "Cache-Control: max-age=600, max-age=9000|Age: 597", want: "MISS"}, {after: 2 * s, want: "HIT Age:[599]"}, {after: s, want: "EXPIRED"},
		}},
		"Age above the lifetime": {steps: []cacheStep{
			{upstream: "Cache-Control: s-maxage=600|Age: 99999999999999999999", want: "MISS"}, {want: "MISS"},
		}},
		"an old Date counts": {steps: []cacheStep{
			{upstream: "Cache-Control: max-age=62|Date: " + early, want: "MISS"}, {want: "HIT"}, {after: 3 * s, want: "EXPIRED"},
		}},
		"Expires is relative to Date": {steps: []cacheStep{
			{upstream: "Date: Sat, 01 Jan 2000 01:00:00 GMT|Expires: Sat, 01 Jan 2000 01:00:05 GMT", want: "MISS"}, {after: 4 * s, want: "HIT"}, {after: s, want: "EXPIRED"},
		}},
		"cache_ttl counts from arrival": {memory: true, steps: []cacheStep{
			{upstream: "Age: 1000", want: "MISS"}, {after: 299 * s, want: "HIT Age:[1299] Date:[Sat,"}, {after: s, want: "EXPIRED"},
		}},
		"the request's Cache-Control": {memory: true, control: true, steps: []cacheStep{
			{request: "|Cache-Control: only-if-cached", want: "|504|"}, {upstream: "Cache-Control: max-age=600|Age: 100", want: "MISS"},
			{request: "|Cache-Control: max-age=99", want: "STALE"}, {request: "|Cache-Control: min-fresh=501", want: "STALE"},
			{request: "|Cache-Control: max-age=100, min-fresh=500", want: "HIT"}, {request: "|Cache-Control: no-cache", want: "BYPASS"},
		}},
		"X-Accel-Expires": {steps: []cacheStep{
			{upstream: "Cache-Control: max-age=600|X-Accel-Expires: 0", want: "MISS !Accel"},
			{upstream: "Cache-Control: max-age=600|X-Accel-Expires: 5", want: "MISS"}, {want: "HIT !Accel"},
			{after: 5 * s, upstream: "X-Accel-Expires: @946684900", want: "EXPIRED"}, {after: 94 * s, want: "HIT"}, {after: s, want: "EXPIRED"},
		}},
		"conditions": {steps: []cacheStep{
			{upstream: `ETag: "v1"|Content-Type: a/b|Last-Modified: ` + early, want: "MISS"},
			{request: `|If-None-Match: "x"|If-None-Match: W/"v1"`, want: `HIT|304| body=. Etag:["v1"] !a/b`},
			{request: "HEAD /a|If-None-Match: *", want: "HIT|304|"},
			{request: `|If-None-Match: "x"|If-Modified-Since: ` + start, want: "HIT|200| body=0123456789. a/b"},
			{request: "|If-Modified-Since: " + early, want: "HIT|304|"},
			{request: "|If-Modified-Since: Fri, 31 Dec 1999 23:00:00 GMT", want: "HIT|200|"},
			{request: `|If-Match: "x"`, status: 412, want: "MISS|412|"},
		}},
		"Date is used without Last-Modified": {steps: []cacheStep{
			{want: "MISS"}, {request: "|If-Modified-Since: " + start, want: "HIT|304| !Last-Modified"},
			{request: "|Range: bytes=0-1|If-Range: " + start, want: "HIT|200|"},
		}},
		"conditions and ranges apply to 200 only": {steps: []cacheStep{
			{status: 404, upstream: `ETag: "v1"`, want: "MISS"}, {request: `|If-None-Match: "v1"|Range: bytes=0-1`, want: "HIT|404|"},
		}},
		"ranges": {steps: []cacheStep{
			{request: "|Range: bytes=0-1", status: 206, want: "MISS"}, {upstream: `ETag: "v1"`, want: "MISS"},
			{request: "|Range: bytes=2-4", want: "HIT|206| 2-4/10 body=234."}, {request: `|Range: bytes=-2|If-Range: "v1"`, want: "HIT|206| body=89."},
			{request: `|Range: bytes=2-4|If-Range: "v0"`, want: "HIT|200|"}, {request: "|Range: bytes=0-0,5-5", want: "HIT|206| multipart/byteranges"},
			{request: "|Range: bytes=10-", want: "|416| */10"}, {request: "|Range: rows=1-2", want: "HIT|200|"}, {request: "HEAD /a|Range: bytes=2-4", want: "HIT|200|"},
			{want: "HIT|200| body=0123456789."},
		}},
		"variants": {steps: []cacheStep{
			{request: "|Origin: a", upstream: "Vary: Origin|For: a", want: "MISS"}, {request: "|Origin: b", upstream: "Vary: origin|For: b", want: "MISS"},
			{upstream: "Vary: Origin|For: none", want: "MISS"},
			{request: "|Origin: a", want: "HIT For:[a]"}, {request: "|Origin: b", want: "HIT For:[b]"}, {want: "HIT For:[none]"},
			{request: "|Origin:", status: 500, want: "MISS"},
			{request: "PURGE /a", want: "|200|"}, {request: "|Origin: a", upstream: "Vary: Origin", want: "MISS"}, {request: "|Origin: b", want: "MISS"},
		}},
		"another spelling is another variant": {steps: []cacheStep{
			{request: "|X_Lang: de", upstream: "Vary: X-Lang", want: "MISS"}, {want: "MISS"},
		}},
		"a coding is a variant": {steps: []cacheStep{
			{request: "|Accept-Encoding: gzip", upstream: "Content-Encoding: gzip", want: "MISS"}, {want: "MISS"}, {want: "HIT !gzip"},
		}},
		"unsafe methods invalidate for all callers": {memory: true, steps: []cacheStep{
			{request: "|Authorization: ann", want: "MISS"}, {request: "GET /b", want: "MISS"}, {request: "GET /c?d", want: "MISS"},
			{request: "PUT /a", status: 403, want: "MISS"}, {request: "OPTIONS /a", want: "MISS"}, {request: "|Authorization: ann", want: "HIT"},
			{request: "PUT /a|Authorization: bob", upstream: "Location: http://other.test/b|Content-Location: c?d", want: "MISS"},
			{request: "|Authorization: ann", want: "MISS"}, {request: "GET /b", want: "HIT"}, {request: "GET /c?d", want: "MISS"},
		}},
		"the response to a bypass is not stored": {steps: []cacheStep{
			{upstream: "V: 1", want: "MISS"}, {request: "|Fresh: 1", upstream: "V: 2", want: "BYPASS"}, {want: "HIT V:[1]"},
		}},
		"an incomplete body is not stored": {steps: []cacheStep{{upstream: "Content-Length: 11", want: "MISS"}, {want: "MISS"}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := testCache(c.memory, c.control)
				for _, step := range c.steps {
					step.run(t, p)
				}
			})
		})
	}
}

func testCache(memory, control bool) *proxyCache {
	return &proxyCache{
		Strategy: map[bool]string{false: "disk", true: "memory"}[memory], Control: control, Isolate: true, Bypass: []string{"$http_fresh"},
		Key: []string{"$host", "$request_uri"}, Methods: []string{"GET", "HEAD"}, Statuses: []int{200, 206, 404},
		responses: responses{newStore[any](cacheBytes)},
	}
}

func TestProxyCache_ServesNoRangeThatWouldEvadeAFilter(t *testing.T) {
	p := testCache(true, false)
	cacheStep{want: "MISS"}.run(t, p)
	r := &extension.Request{Method: http.MethodGet, Host: "shop.test", Path: "/a", Header: cacheHeader("Range: bytes=0-1")}
	r.OnResponse(func(resp *extension.Response) { resp.RewriteBody(func([]byte) []byte { return nil }) })
	if hit := p.Request(t.Context(), r); hit == nil || hit.Status != http.StatusOK {
		t.Errorf("got %+v, want the whole response", hit)
	}
}

// An upstream may read X-Tenant and ignore X_Tenant, so their responses differ.
func TestProxyCache_KeysDistinguishSpellings(t *testing.T) {
	p := testCache(false, false)
	p.Key = []string{"$http_x_tenant"}
	for _, step := range []cacheStep{
		{request: "|X-Tenant: acme", want: "MISS"}, {request: "|X_Tenant: acme", want: "MISS"},
		{request: "|X.Tenant: acme", want: "MISS"}, {request: "|X-Tenant: acme", want: "HIT"},
	} {
		step.run(t, p)
	}
}

// A variable has the first value, but PHP and Rails read the last.
func TestProxyCache_KeysDistinguishRepetitions(t *testing.T) {
	p := testCache(false, false)
	p.Key, p.Isolate = []string{"$arg_tenant_id", "$cookie_tenant"}, false
	for _, step := range []cacheStep{
		{request: "GET /a?tenant_id=a&tenant_id=b", want: "MISS"},
		{request: "GET /a?tenant_id=a", want: "MISS"},
		{request: "GET /a?other=b&tenant_id=a", want: "HIT"},
		{request: "|Cookie: tenant=a; tenant=b", want: "MISS"},
		{request: "|Cookie: tenant=a", want: "MISS"},
		{request: "|Cookie: other=b; tenant=a", want: "HIT"},
	} {
		step.run(t, p)
	}
}

func TestProxyCache_IsolatesCallersWhomTheUpstreamIdentifies(t *testing.T) {
	for isolate, other := range map[bool]string{true: "MISS", false: "HIT"} {
		p := testCache(false, false)
		p.Isolate = isolate
		for _, step := range []cacheStep{
			{request: "|Cookie: s=ann", want: "MISS"},
			{request: "|Cookie: s=ann|User-Agent: other|X-Muster-Route-Key: other", want: "HIT"},
			{request: "|Cookie: s=bob", want: other},
			{want: other},
			{request: "|X-API-Key: ann", want: other},
			{request: "|X-API-Key: ann", want: "HIT"},
			{request: "|X-API-Key: ann|X-API-Key: bob", want: other},
			{request: "|X_API_Key: ann", want: other},
			{request: "|Private-Token: ann", want: other},
			{request: "PURGE /a", want: "|200|"},
			{request: "|Cookie: s=ann", want: "MISS"},
		} {
			step.run(t, p)
		}
	}
}
