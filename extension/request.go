package extension

import (
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
)

// ConsumerHeader names the consumer that a request was authenticated as. No client can set it.
const ConsumerHeader = "X-Consumer-Username"

// ErrTooLarge is the error of a body that is too long to be held.
var ErrTooLarge = errors.New("the body is too large")

// Request is a request as steps see it. They may change Header, Path and Query.
type Request struct {
	Method, Scheme string
	// Host is as the client sent it, perhaps with a port.
	Host string
	// Path is normalised and still escaped. Query has no question mark.
	Path, Query string
	// Target is the path and query as the client sent them, empty if the data plane does not know.
	Target string
	// UpstreamPath is empty unless the upstream gets the client's spelling of Path, and may tell it from others.
	UpstreamPath string
	Header       http.Header
	// Client is the client's address, as trusted proxies and real-ip say.
	Client netip.Addr
	// Upgrade: the client asks for another protocol. What follows the headers is no body, and has no end.
	Upgrade bool
	// Identifying names the headers by which earlier steps may have told who the caller is.
	Identifying []string
	// ReadBody is how the data plane reads the whole body, up to BodyLimit. It is nil if there is none. Steps call Body.
	ReadBody func() ([]byte, error)

	// MaxBody is a limit in bytes that the data plane enforces while it streams the body, 0 for none. Only
	// the step of client-control sets it, which Envoy calls without the request's headers.
	MaxBody int64

	bodyLimit   int64
	largeBodies *LargeBodies

	body          *[]byte // shared with copies of the request, so that DropBody frees it
	bodyErr       error
	read, newBody bool
	onResponse    []func(*Response)
	onDone        []func()
	onResponded   []func()
}

// Consumer returns the username of the consumer, "" if no plugin has found one.
func (r *Request) Consumer() string { return r.Header.Get(ConsumerHeader) }

// URI returns the path with the query.
func (r *Request) URI() string {
	if r.Query == "" {
		return r.Path
	}
	return r.Path + "?" + r.Query
}

// Body waits for the whole body. One of more than BodyLimit bytes gives ErrTooLarge. After an
// error the step must answer, as by Unreadable.
func (r *Request) Body() ([]byte, error) {
	if !r.read && r.ReadBody != nil {
		r.body, r.read = new([]byte), true
		*r.body, r.bodyErr = r.ReadBody()
	}
	return r.heldBody(), r.bodyErr
}

func (r *Request) heldBody() []byte {
	if r.body == nil {
		return nil
	}
	return *r.body
}

// SetBody replaces the body, after a call of Body.
func (r *Request) SetBody(body []byte) {
	if r.body == nil {
		r.body = new([]byte)
	}
	*r.body, r.newBody = body, true
	r.Header.Set("Content-Length", strconv.Itoa(len(body)))
}

// OnResponse has f see the response before its headers are sent, also the answer of a step. The
// last function that was added runs first.
func (r *Request) OnResponse(f func(*Response)) { r.onResponse = append(r.onResponse, f) }

// OnDone has f run when the request has ended, in whatever way.
func (r *Request) OnDone(f func()) { r.onDone = append(r.onDone, f) }

// OnResponded has f run when the steps have seen the response's headers, or when the request ends without any. Unlike
// with OnDone, a long response then no longer depends on Envoy's agent.
func (r *Request) OnResponded(f func()) { r.onResponded = append(r.onResponded, f) }

// The other methods are for data planes.

// UpgradeBody is ReadBody for an upgrade that declares a body. Envoy cannot tell where that ends, and
// a step must not take it for empty.
func UpgradeBody() ([]byte, error) { return nil, errors.New("an upgrade has a body") }

// NewBody returns the body that a step has set.
func (r *Request) NewBody() (body []byte, set bool) { return r.heldBody(), r.newBody }

// DropBody frees the body, once the steps have run and the data plane has no more use for it.
func (r *Request) DropBody() {
	if r.body != nil {
		*r.body = nil
	}
}

// WantsResponse reports whether Respond has something to do.
func (r *Request) WantsResponse() bool { return len(r.onResponse)+len(r.onResponded) > 0 }

// WantsDone reports whether Done has something to do.
func (r *Request) WantsDone() bool { return len(r.onDone) > 0 }

// Respond shows the steps the status and headers of the response.
func (r *Request) Respond(resp *Response) {
	if resp.Header == nil {
		resp.Header = http.Header{}
	}
	for _, f := range slices.Backward(r.onResponse) {
		f(resp)
	}
	r.onResponse = nil
	runAll(&r.onResponded)
	if resp.Status == http.StatusSwitchingProtocols {
		resp.rewrites, resp.copies = nil, nil
	}
}

// Done ends the request, which may be nil.
func (r *Request) Done() {
	if r == nil {
		return
	}
	runAll(&r.onResponded)
	runAll(&r.onDone)
}

// runAll empties a list of functions, and runs the last one first.
func runAll(list *[]func()) {
	all := *list
	*list = nil
	for _, f := range slices.Backward(all) {
		f()
	}
}
