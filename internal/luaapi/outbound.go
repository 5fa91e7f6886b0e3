package luaapi

import (
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/musterhq/muster/internal/lua"
)

// ReasonHeader is where Host.Fetch puts the reason phrase of a response. Code cannot see it as a header.
const ReasonHeader = ":reason"

// httpClient is the data of an object of resty.http.
type httpClient struct {
	timeout time.Duration
	// connection is nil before connect and after close.
	connection *connection
}

// fetchOptions are the options of request_uri that have an effect, and those that need none.
var fetchOptions = []string{
	"method", "path", "query", "headers", "body", "ssl_verify",
	"keepalive", "keepalive_timeout", "keepalive_pool", "pool", "pool_size", "backlog", "version", "timeout",
}

func newClient(r *Request, _ values) values { return values{r.object("resty.http", &httpClient{})} }

// setTimeouts takes milliseconds. Those for connecting, sending and reading add up to one for the call.
func setTimeouts(r *Request, args values) values {
	client := receiver[*httpClient](r, args)
	client.timeout = 0
	for i := 1; i <= 3; i++ {
		client.timeout += duration(float64(max(r.s.OptInt(args, i, 0), 0)) / 1000)
	}
	return nil
}

func requestURI(r *Request, args values) values {
	client, address := receiver[*httpClient](r, args), r.text(args, 1)
	options := r.s.NewTable()
	if lua.Arg(args, 2) != nil {
		options = r.s.CheckTable(args, 2)
	}
	for key := range r.s.All(options) {
		if name := r.s.ToString(key); !slices.Contains(fetchOptions, name) {
			r.unsupported("the option " + name + " of request_uri")
		}
	}
	call := Outbound{URL: r.outboundURL(address, options), Timeout: client.timeout, Verify: options.Get("ssl_verify") != false}
	if call.URL == "" {
		return values{nil, "bad uri: " + address}
	}
	client.connection = nil
	result, body, failure := r.fetch(call, options)
	if result == nil {
		return values{nil, failure}
	}
	r.s.Set(result, "body", body)
	return values{result}
}

// fetch adds the method, headers and body of the options to a call, and makes it. The result is nil after a failure.
func (r *Request) fetch(call Outbound, options *lua.Table) (result *lua.Table, body, failure string) {
	call.Method, call.Header = strings.ToUpper(r.s.OptString(values{options.Get("method")}, 0, "GET")), map[string][]string{}
	r.write(len(call.Method))
	if !httpguts.ValidHeaderFieldName(call.Method) || call.Method == "CONNECT" { //nolint:usestdlibvars // a pure package does not import net/http
		r.abort("resty.http cannot use the method '%s'", call.Method)
	}
	if headers := options.Get("headers"); headers != nil {
		for key, v := range r.s.All(r.s.CheckTable(values{headers}, 0)) {
			// Code often passes on all headers of its request.
			name := r.s.ToString(key)
			lines := r.headerLines(name, v)
			if v == "" { // lua-resty-http sends it, unlike nginx
				lines = []string{""}
			}
			if lines != nil && !among(framingHeaders, name) && r.mayChange(call.Header, canonical(name), lines) {
				call.Header[canonical(name)] = lines
			}
		}
	}
	if body := options.Get("body"); lua.Truthy(body) {
		call.Body = r.flatten(nil, body, 0)
	}
	call.Reserve = r.s.Alloc
	response, failure, err := r.host.Fetch(call)
	r.check(err)
	if response == nil {
		return nil, "", failure
	}
	r.write(len(response.Body))
	// Code often passes these on to its own response.
	header := maps.Clone(response.Header)
	maps.DeleteFunc(header, func(name string, _ []string) bool { return name != "Content-Length" && among(framingHeaders, name) })
	headers := r.headerTable(header, true)
	headers.SetMeta(r.api.fetchedHeaders)
	hasBody := call.Method != "HEAD" && response.Status >= 200 && response.Status != 204 && response.Status != 304 //nolint:usestdlibvars // as above
	result = r.table("status", float64(response.Status), "reason", r.oneOrList(header[ReasonHeader]), "headers", headers, "has_body", hasBody)
	return result, string(response.Body), ""
}

// outboundURL is empty if the address is not one of HTTP.
func (r *Request) outboundURL(address string, options *lua.Table) string {
	address, query, _ := strings.Cut(address, "?")
	u, err := url.Parse(r.escape(address, isURIByte))
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || u.User != nil {
		return ""
	}
	path := r.s.OptString(values{options.Get("path")}, 0, u.EscapedPath())
	if v := options.Get("query"); v != nil {
		query = strings.TrimPrefix(r.queryOf(v), "?")
	}
	if query != "" {
		query = "?" + r.escape(query, isURIByte)
	}
	// The slash keeps a path from continuing the host.
	return u.Scheme + "://" + u.Host + "/" + r.escape(strings.TrimPrefix(path, "/"), isURIByte) + query
}
