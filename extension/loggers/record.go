package loggers

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/andybalholm/brotli"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/catalog"
)

// Record is a finished request. What does not apply is zero.
type Record struct {
	Start    time.Time
	Duration time.Duration
	// Host may have a port. URI is the path with the query, before any rewriting.
	Method, Scheme, Host, URI, Protocol string
	Client                              string
	Server                              netip.AddrPort
	Request, Response                   Message
	// Status is 0 if the client left before there was one.
	Status int

	RouteID, RouteName, ServiceID, ServiceName, Consumer, RequestID string

	// Node is the address of the node that was tried last. If it Answered, NodeDuration is the
	// time from the begin of that try to the end of the response.
	Node         string
	Answered     bool
	NodeDuration time.Duration
}

// Message is a request or a response.
type Message struct {
	Header http.Header
	// Body is the beginning of the body if a logger wants it, Size the length of the whole.
	Body []byte
	Size int64
}

// text returns at most limit bytes of the body, decompressed.
func (m Message) text(limit int) string {
	var plain io.Reader
	switch m.Header.Get("Content-Encoding") {
	case "gzip":
		if r, err := gzip.NewReader(bytes.NewReader(m.Body)); err == nil {
			plain = r
		}
	case "br":
		plain = brotli.NewReader(bytes.NewReader(m.Body))
	}
	if plain == nil {
		return string(m.Body[:min(limit, len(m.Body))])
	}
	text, _ := io.ReadAll(io.LimitReader(plain, int64(limit))) // a body that was cut ends early
	return string(text)
}

// view is a record as one logger sees it: with the bodies that it asked for.
type view struct {
	*Record
	from                      *origin
	requestBody, responseBody string
}

// origin is the data plane that logs.
type origin struct {
	hostname, node string
	host           *extension.Host
}

// exchange returns what variables are computed from.
func (v *view) exchange() *catalog.Exchange {
	x := &catalog.Exchange{
		Method: v.Method, Scheme: v.Scheme, Host: v.Host, Protocol: v.Protocol, Header: v.Request.Header, ResponseHeader: v.Response.Header,
		Client: v.Client, Server: v.Server,
		RouteID: v.RouteID, RouteName: v.RouteName, ServiceID: v.ServiceID, ServiceName: v.ServiceName, Consumer: v.Consumer, RequestID: v.RequestID,
		Start: v.Start, Duration: v.Duration, Status: v.Status, Received: v.Request.Size, Sent: v.Response.Size,
		RequestBody: v.requestBody, ResponseBody: v.responseBody, Node: v.Node, Answered: v.Answered, NodeDuration: v.NodeDuration,
	}
	x.Path, x.Query, _ = strings.Cut(v.URI, "?")
	if v.from != nil {
		x.Machine = v.from.hostname
	}
	return x
}

func (v *view) hostname() string { return v.variable("host") }

// variable returns one of APISIX's variables as a string, "" if it has no value.
func (v *view) variable(name string) string {
	if name == "http_x_request_id" { // the headers are noted before request-id adds it
		return v.RequestID
	}
	return catalog.VariableNamed(name).Value(v.exchange())
}

// number returns a variable that logs write as a number, if it has a value.
func (v *view) number(name string) (float64, bool) {
	if !catalog.VariableNamed(name).Number {
		return 0, false
	}
	n, err := strconv.ParseFloat(v.variable(name), 64)
	return n, err == nil
}

// expand replaces $name and ${name} in a text.
func (v *view) expand(text string) string { return os.Expand(text, v.shownVariable) }
