package extension

import (
	"net/http"
	"strings"

	"github.com/musterhq/muster/wire"
)

var normalPathHeader = http.CanonicalHeaderKey(wire.NormalPathHeader)

// HasReadings reports whether the path has escaped or repeated slashes, which upstreams read in different ways. Only
// requests of a group with keep_escaped_slashes can.
func (r *Request) HasReadings() bool { return r.Header[normalPathHeader] != nil }

// Readings returns a copy of the request, without a body, for each other path that an upstream may make of its path.
func (r *Request) Readings() (copies []*Request) {
	if !r.HasReadings() {
		return nil
	}
	for _, name := range wire.ReadingHeaders() {
		if path, _, _ := strings.Cut(r.Header.Get(name), "?"); path != "" {
			copies = append(copies, &Request{
				Method: r.Method, Scheme: r.Scheme, Host: r.Host, Path: path, Query: r.Query, Header: r.Header.Clone(), Client: r.Client,
			})
		}
	}
	return copies
}
