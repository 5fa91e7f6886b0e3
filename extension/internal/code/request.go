package code

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/wire"
)

// request implements luaapi.Host.
type request struct {
	execution *execution
	began     time.Time
	// target is the path and query before code has changed any.
	target string
	id     string
	// readPath is set once code has read the path.
	readPath bool

	// current is the request at the place whose code is running. For the phases of the response it is a copy of the last one.
	current *extension.Request
	// changed names the headers that code has changed at this place.
	changed []string

	// upstreamHeader is nil until the upstream has responded.
	upstreamHeader http.Header

	// These belong to the code that is running.
	ctx    context.Context //nolint:containedctx // luaapi is pure, and passes no context to its host
	call   codeconfig.Call
	use    *use
	budget *budget

	fetches   int
	fetchTime time.Duration
}

// enter begins a place.
func (r *request) enter(current *extension.Request) { r.current, r.changed = current, nil }

// leave ends a place. The cache then keeps callers apart by what code has told the upstream about them.
func (r *request) leave() {
	if len(r.changed) > 0 {
		r.current.Header.Add(wire.AskHeader, strings.Join(r.changed, ","))
	}
	if r.execution.followsResponse() { // Envoy shows no later changes, so the gateway must not either
		seen := *r.current
		seen.Header, seen.ReadBody = seen.Header.Clone(), nil
		r.current = &seen
	}
}

func (r *request) Header() map[string][]string { return r.current.Header }

func (r *request) SetHeader(name string, values []string) {
	name = strings.Clone(name) // it may be a small part of a large string
	r.current.Header.Del(name)
	for _, value := range values {
		r.current.Header.Add(name, value)
	}
	if name = strings.ToLower(name); !slices.Contains(r.changed, name) {
		r.changed = append(r.changed, name)
	}
}

func (r *request) UpstreamHeader() map[string][]string { return r.upstreamHeader }

// dotSegment also matches what some servers take for one.
var dotSegment = regexp.MustCompile(`(?i)(^|/|%2F|%5C)(\.|%2E){1,2}($|[/;]|%2F|%5C)`)

func (r *request) SetPath(escaped string) error {
	switch {
	case !r.execution.SetsPath:
		return errors.New("the route is not prepared for a new path: call ngx.req.set_uri by its name")
	case dotSegment.MatchString(escaped):
		return errors.New("the new path has a . or .. segment")
	}
	r.SetHeader(codeconfig.PathHeader, []string{escaped})
	return nil
}

func (r *request) SetQuery(query string) { r.current.Query = query }

func (*request) Now() time.Time { return time.Now() }
