package luaapi

import (
	"cmp"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// maxHost is the length of the longest name in DNS.
const maxHost = 255

// connection is where the requests of a client go. No socket belongs to it: each request is one Fetch, so a
// failure to connect is the error of that request.
type connection struct {
	host              string
	port              int
	tls, verify, used bool
}

// refusedConnectOptions would change where a request goes, or how the two ends prove who they are.
var refusedConnectOptions = []string{
	"proxy_opts", "ssl_send_status_req", "ssl_cert", "ssl_key", "ssl_cert_path", "ssl_key_path", "ssl_client_cert", "ssl_client_priv_key",
}

// uriParts has the scheme, host, port, path and query.
var uriParts = regexp.MustCompile(`^(?:(https?):)?//([^\[\]:/?]+|\[.+\])(?::(\d+))?([^?]*)\??(.*)`)

func defaultPort(tls bool) int {
	if tls {
		return 443
	}
	return 80
}

func (c *connection) origin() string {
	origin := "http://" + c.host
	if c.tls {
		origin = "https://" + c.host
	}
	if c.port != defaultPort(c.tls) {
		origin += ":" + strconv.Itoa(c.port)
	}
	return origin
}

// connect takes a table, or a host and a port.
func connect(r *Request, args values) values {
	client, c := receiver[*httpClient](r, args), &connection{}
	client.connection = nil
	options, isTable := lua.Arg(args, 1).(*lua.Table)
	if !isTable {
		options = r.table("scheme", "http", "host", lua.Arg(args, 1), "port", lua.Arg(args, 2))
	}
	option := func(name string) lua.Value { return r.s.Index(options, name) }
	for _, name := range refusedConnectOptions {
		if lua.Truthy(option(name)) {
			r.unsupported("the option " + name + " of connect")
		}
	}
	host := r.text(values{option("host")}, 0)
	switch {
	case strings.HasPrefix(host, "unix:"):
		r.unsupported("a connection to a Unix socket")
	case option("scheme") == nil && option("port") != nil:
		return values{nil, "'scheme' is required when providing a port"}
	case option("port") == nil && (!isTable || option("scheme") == nil):
		return values{nil, "missing the port number"}
	}
	c.tls, c.verify = option("scheme") == "https", option("ssl_verify") != false
	if c.port = r.s.OptInt(values{option("port")}, 0, defaultPort(c.tls)); c.port < 0 || c.port > 65535 {
		return values{nil, "bad port number: " + strconv.Itoa(c.port)}
	}
	r.s.Step(32 + maxHost)
	r.s.Alloc(2 * maxHost)
	if !isHost(host) {
		return values{nil, `failed to parse host name "` + host[:min(len(host), maxHost)] + `": invalid host`}
	}
	c.host = strings.Clone(host)
	if c.tls {
		r.checkServerName(c, option("ssl_server_name"))
	}
	client.connection = c
	if isTable {
		return values{true}
	}
	return values{1.0}
}

// isHost reports whether a text is a name or an address, and has no other part of a URL.
func isHost(text string) bool {
	if text == "" || len(text) > maxHost {
		return false
	}
	u, err := url.Parse("http://" + text + ":1")
	return err == nil && u.Host == text+":1" && (text[0] == '[' || !strings.Contains(text, ":"))
}

func (r *Request) checkServerName(c *connection, name lua.Value) {
	if lua.Truthy(name) && !strings.EqualFold(r.text(values{name}, 0), c.host) {
		r.unsupported("a TLS server name that differs from the host")
	}
}

// sslHandshake is (session, server name, verify, status request). As in nginx, it does not verify by default.
func sslHandshake(r *Request, args values) values {
	c := receiver[*httpClient](r, args).connection
	if c == nil {
		return values{nil, "closed"}
	}
	if lua.Truthy(lua.Arg(args, 4)) {
		r.unsupported("ssl_handshake with a request for the OCSP status")
	}
	if !c.tls {
		r.checkServerName(c, lua.Arg(args, 2))
		c.tls, c.verify = true, lua.Arg(args, 3) != false
	}
	return values{true}
}

// disconnect aborts for code that only tests whether it can connect, which would always seem to succeed.
func disconnect(r *Request, args values) values {
	client := receiver[*httpClient](r, args)
	switch c := client.connection; {
	case c == nil:
		return values{nil, "closed"}
	case !c.used:
		r.abort("the code closes a connection without a request; muster connects only to send one, so connect does not show whether a server is up")
	}
	client.connection = nil
	return values{1.0}
}

// sendRequest ignores the options that lua-resty-http does: code often passes the table that it gave to connect.
func sendRequest(r *Request, args values) values {
	client, options := receiver[*httpClient](r, args), r.s.CheckTable(args, 1)
	c := client.connection
	if c == nil {
		return values{nil, "closed"}
	}
	c.used = true
	result, body, failure := r.fetch(Outbound{URL: r.outboundURL(c.origin(), options), Timeout: client.timeout, Verify: c.verify}, options)
	if result == nil {
		return values{nil, failure}
	}
	r.addBodyReaders(result, body)
	return values{result}
}

// addBodyReaders gives a response body_reader and read_body, which consume the same text.
func (r *Request) addBodyReaders(result *lua.Table, body string) {
	kept := r.table("rest", body)
	r.s.Set(result, "body_reader", r.closure("body_reader", kept, func(r *Request, args values) values {
		rest, _ := kept.Get("rest").(string)
		if rest == "" {
			return values{nil}
		}
		size := min(r.s.OptInt(args, 0, len(rest)), len(rest))
		if size < 1 {
			r.s.ArgError(0, "the size must be at least 1")
		}
		r.s.Set(kept, "rest", rest[size:])
		return values{rest[:size]}
	}))
	r.s.Set(result, "read_body", r.closure("read_body", kept, func(r *Request, args values) values {
		r.s.CheckTable(args, 0)
		rest := kept.Get("rest")
		if rest == nil {
			return values{nil, "the body has been read already"}
		}
		r.s.Set(kept, "rest", nil)
		return values{rest}
	}))
}

// parseURI is (self, uri, query_in_path), and gives a list of the scheme, host, port, path and query.
func parseURI(r *Request, args values) values {
	uri := r.s.CheckString(args, 1)
	r.s.Step(32 + 4*len(uri))
	r.write(2 * len(uri))
	m := uriParts.FindStringSubmatch(uri)
	if m == nil {
		return values{nil, "bad uri: " + uri}
	}
	var scheme, query lua.Value = m[1], m[5]
	if scheme == "" && r.host == nil {
		return values{nil, "schemaless URIs require a request context: " + uri}
	} else if scheme == "" {
		scheme = r.variable("scheme")
	}
	port, given := r.s.AsNumber(m[3])
	if !given {
		port = float64(defaultPort(scheme == "https"))
	}
	path := cmp.Or(m[4], "/")
	if query != "" && lua.Arg(args, 2) != false {
		path, query = path+"?"+m[5], nil
	}
	parts := r.list(scheme, m[2], port, path, query)
	r.s.Set(parts, 0.0, m[0])
	return values{parts}
}
