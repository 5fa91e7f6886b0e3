package code

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/catalog"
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

	// These belong to the code that is running.
	ctx    context.Context //nolint:containedctx // luaapi is pure, and passes no context to its host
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
	r.current.Header.Del(name)
	for _, value := range values {
		r.current.Header.Add(name, value)
	}
	if name = strings.ToLower(name); !slices.Contains(r.changed, name) {
		r.changed = append(r.changed, name)
	}
}

func (r *request) Variable(name string) (value string, known bool) {
	if at := slices.Index(codeconfig.Variables(), name); at >= 0 {
		values := strings.SplitN(r.current.Header.Get(codeconfig.VariablesHeader), "\t", len(codeconfig.Variables()))
		if at >= len(values) { // empty values at the end lose their tabs
			return "", values[0] != ""
		}
		return values[at], values[0] != ""
	}
	r.readPath = r.readPath || name == "uri" || name == "request_uri" || name == "request"
	switch name {
	case "request_uri":
		return r.target, true
	case "request_id":
		return r.requestID(), true
	case "request":
		protocol, _ := r.Variable("server_protocol")
		return r.current.Method + " " + r.target + " " + protocol, true
	}
	x := catalog.Exchange{
		Method: r.current.Method, Scheme: r.current.Scheme, Host: r.current.Host, Query: r.current.Query, Consumer: r.current.Consumer(),
		Path: cmp.Or(r.current.Header.Get(codeconfig.PathHeader), r.current.Path), Client: r.current.Client.String(),
		Machine: r.execution.runtime.machine, Start: r.Now(), Duration: time.Since(r.began),
	}
	v := catalog.VariableNamed(name)
	return v.Value(&x), v.Name != ""
}

// requestID returns X-Request-Id, or else a random id in nginx's form.
func (r *request) requestID() string {
	if id := cmp.Or(r.current.Header.Get("X-Request-Id"), r.id); id != "" {
		return id
	}
	var random [16]byte
	_, _ = rand.Read(random[:]) // it never fails
	r.id = hex.EncodeToString(random[:])
	return r.id
}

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
