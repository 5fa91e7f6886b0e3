package plugins

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// responses is the storage of proxy-cache. A response is reachable only while two indexes exist, that
// of its cache key and that of its URI. Removing one entry therefore removes all variants, or the
// responses of all callers. What is unreachable or expired stays until its room is needed.
type responses struct{ *store[any] }

// index stands for a set of responses.
type index struct {
	id string
	// vary are the request headers on which the newest response for a cache key depends.
	vary []string
}

// cached is a response. It is immutable once it is stored.
type cached struct {
	status int
	header http.Header
	body   []byte
	// born is when its age was 0, until when it expires.
	born, until time.Time

	resource   storeKey
	resourceID string
}

func resourceKey(host, uri string) storeKey { return keyOf("resource", strings.ToLower(host), uri) }

// index returns the zero value if there is none.
func (s responses) index(key storeKey) index {
	value, _ := s.get(key)
	i, _ := value.(index)
	return i
}

// putIndex creates an index, or updates its vary.
func (s responses) putIndex(key storeKey, vary []string) index {
	return s.update(key, len(strings.Join(vary, "")), func(old any) any {
		i, found := old.(index)
		if !found {
			i.id = rand.Text()
		}
		return index{i.id, vary}
	}).(index)
}

// variant returns the key of the response that a request selects (RFC 9111, section 4.1). With isolate, a response also varies by
// the cookies and the headers that look like credentials, because an upstream that checks those may not say so. They are no part of
// the cache key, so that PURGE removes the responses for all their values.
func (i index) variant(r *extension.Request, isolate bool) storeKey {
	parts, names := append([]string{"variant", i.id}, i.vary...), slices.Sorted(maps.Keys(r.Header))
	for _, sent := range names {
		if isolate && !isInternal(sent) && resource.IsSecretName(sent) {
			parts = append(parts, fmt.Sprintf("secret %s%q", sent, r.Header[sent]))
		}
	}
	for _, name := range i.vary {
		if name == "host" {
			parts = append(parts, r.Host)
		}
		for _, sent := range names {
			if catalog.SameHeader(sent, name) { // many upstreams read a_b as a-b
				parts = append(parts, fmt.Sprintf("%s%q", sent, r.Header[sent]))
			}
		}
	}
	return keyOf(parts...)
}

// find returns the response for a request, also an expired one, or nil.
func (s responses) find(key storeKey, r *extension.Request, isolate bool) *cached {
	value, _ := s.get(s.index(key).variant(r, isolate))
	if c, found := value.(*cached); found && s.index(c.resource).id == c.resourceID {
		return c
	}
	return nil
}

func (s responses) add(key storeKey, r *extension.Request, isolate bool, c *cached) {
	vary := strings.FieldsFunc(strings.ToLower(strings.Join(c.header["Vary"], ",")), func(c rune) bool { return c == ',' || c == ' ' || c == '\t' })
	if c.header["Content-Encoding"] != nil {
		vary = append(vary, "accept-encoding")
	}
	slices.Sort(vary)
	c.resource = resourceKey(r.Host, r.URI())
	c.resourceID = s.putIndex(c.resource, nil).id
	s.put(s.putIndex(key, slices.Compact(vary)).variant(r, isolate), c, len(c.body)+len(textOf(c.header)), math.MaxInt32)
}

// satisfies reports whether a response is as fresh as a request's Cache-Control asks.
func (c *cached) satisfies(wishes directives) bool {
	return (!wishes.has("max-age") || time.Since(c.born).Seconds() <= wishes.seconds("max-age")) && time.Until(c.until).Seconds() >= wishes.seconds("min-fresh")
}

// respond returns a hit, after evaluating the request's conditions and range (RFC 9111, section 4.3.2).
//
// If the body is rewritable, only an upstream that serves ranges itself gets them served: a filter that
// hides some text would not find it in a part.
func (c *cached) respond(r *extension.Request, rewritable bool) *extension.Response {
	hit := &extension.Response{Status: c.status, Header: c.header.Clone(), Body: c.body}
	hit.Header.Set("Age", strconv.Itoa(int(time.Since(c.born).Seconds())))
	if hit.Header["Content-Type"] == nil {
		hit.Header["Content-Type"] = nil // or a type is added
	}
	names := []string{"If-None-Match", "If-Modified-Since"}
	if accepts := c.header.Get("Accept-Ranges"); r.Method == http.MethodGet && strings.HasPrefix(r.Header.Get("Range"), "bytes=") && (accepts == "bytes" || (accepts == "" && !rewritable)) {
		names = append(names, "Range", "If-Range")
	}
	conditions := http.Header{}
	for _, name := range names {
		if values := r.Header[name]; values != nil {
			conditions.Set(name, strings.Join(values, ", "))
		}
	}
	if len(conditions) == 0 || c.status != http.StatusOK || r.Method == http.MethodPost {
		return hit
	}
	modified, err := http.ParseTime(c.header.Get("Last-Modified"))
	if err != nil && conditions["If-Range"] == nil { // Date is no strong validator
		modified, _ = http.ParseTime(c.header.Get("Date"))
	}
	hit.Body = nil
	http.ServeContent(responseWriter{hit}, &http.Request{Method: http.MethodGet, Header: conditions}, "", modified, bytes.NewReader(c.body))
	removeFraming(hit.Header)
	if err != nil {
		hit.Header.Del("Last-Modified")
	}
	return hit
}

// responseWriter implements http.ResponseWriter for the answer of a step.
type responseWriter struct{ to *extension.Response }

func (w responseWriter) Header() http.Header    { return w.to.Header }
func (w responseWriter) WriteHeader(status int) { w.to.Status = status }

func (w responseWriter) Write(p []byte) (int, error) {
	w.to.Body = append(w.to.Body, p...)
	return len(p), nil
}
