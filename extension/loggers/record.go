package loggers

import (
	"bytes"
	"compress/gzip"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/andybalholm/brotli"

	"github.com/musterhq/muster/extension"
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
type origin struct{ hostname, node string }

func (r *Record) path() string {
	path, _, _ := strings.Cut(r.URI, "?")
	return path
}

func (r *Record) query() string {
	_, query, _ := strings.Cut(r.URI, "?")
	return query
}

func (r *Record) hostname() string {
	if i := strings.LastIndexByte(r.Host, ':'); i > strings.LastIndexByte(r.Host, ']') {
		return r.Host[:i]
	}
	return r.Host
}

func seconds(d time.Duration) float64 { return float64(d.Milliseconds()) / 1000 }

// number returns one of APISIX's variables that are numbers.
func (v *view) number(name string) (float64, bool) {
	switch name {
	case "status":
		return float64(v.Status), true
	case "server_port":
		return float64(v.Server.Port()), true
	case "request_length":
		return float64(v.Request.Size), true
	case "bytes_sent", "body_bytes_sent":
		return float64(v.Response.Size), true
	case "request_time":
		return seconds(v.Duration), true
	case "upstream_response_time":
		return seconds(v.NodeDuration), v.Answered
	}
	return 0, false
}

// variable returns one of APISIX's variables as text, "" if it has no value.
func (v *view) variable(name string) string {
	if n, is := v.number(name); is {
		return strconv.FormatFloat(n, 'f', -1, 64)
	}
	switch name {
	case "remote_addr":
		return v.Client
	case "host":
		return v.hostname()
	case "http_host":
		return v.Host
	case "method", "request_method":
		return v.Method
	case "uri":
		return v.path()
	case "args", "query_string":
		return v.query()
	case "request_uri":
		return v.URI
	case "request":
		return v.Method + " " + v.URI + " " + v.Protocol
	case "scheme":
		return v.Scheme
	case "server_protocol":
		return v.Protocol
	case "server_addr":
		return v.Server.Addr().String()
	case "hostname":
		return v.from.hostname
	case "upstream_addr":
		return v.Node
	case "balancer_ip":
		ip, _, _ := net.SplitHostPort(v.Node)
		return ip
	case "upstream_status":
		if v.Answered {
			return strconv.Itoa(v.Status)
		}
	case "route_id":
		return v.RouteID
	case "route_name":
		return v.RouteName
	case "service_id":
		return v.ServiceID
	case "service_name":
		return v.ServiceName
	case "consumer_name":
		return v.Consumer
	case "request_id", "http_x_request_id":
		return v.RequestID
	case "time_iso8601":
		return v.Start.UTC().Format("2006-01-02T15:04:05+00:00")
	case "time_local":
		return v.Start.UTC().Format("02/Jan/2006:15:04:05 +0000")
	case "msec":
		return strconv.FormatFloat(float64(v.Start.UnixMilli())/1000, 'f', 3, 64)
	case "request_body":
		return v.requestBody
	case "resp_body":
		return v.responseBody
	}
	return v.named(name)
}

// named returns a variable that ends in the name of a header, a query parameter or a cookie.
func (r *Record) named(variable string) string {
	if name, is := strings.CutPrefix(variable, "http_"); is {
		return r.Request.Header.Get(strings.ReplaceAll(name, "_", "-"))
	}
	if name, is := strings.CutPrefix(variable, "sent_http_"); is {
		return r.Response.Header.Get(strings.ReplaceAll(name, "_", "-"))
	}
	if name, is := strings.CutPrefix(variable, "arg_"); is {
		query, _ := url.ParseQuery(r.query()) // what is well-formed counts
		return query.Get(name)
	}
	if strings.HasPrefix(variable, "cookie_") {
		return (&extension.Request{Header: r.Request.Header}).Var(variable)
	}
	return ""
}

// expand replaces $name and ${name} in a text.
func (v *view) expand(text string) string { return os.Expand(text, v.variable) }
