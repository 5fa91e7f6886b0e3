package catalog

import (
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/wire"
)

const (
	inLogs     = InLogFiles | InLogStores
	inHeaders  = InRequestHeaders | InResponseHeaders
	inLimits   = InLocalLimits | InSharedLimits
	everywhere = InConditions | InHashKeys | inLimits | InCacheKeys | inHeaders | inLogs
)

// variables is sorted by name.
var variables = []Variable{
	{
		Name: "arg_", Meaning: "The first query parameter with this name, decoded",
		Places:     everywhere,
		Difference: "is not decoded here: a decoded value could contain a line break", DiffersIn: inHeaders,
		format: `%CEL(re.capture(request.query, r'(?:[^&]*&)*?NAME=([^&]*).*'))%`, logged: "%QUERY_PARAM(*)%",
		value: func(x *Exchange, name string) string { return argument(x.Query, name) },
	},
	query("args"),
	{
		Name: "balancer_ip", Meaning: "The IP address of the last upstream node that was tried",
		Places: inLogs | InResponseHeaders, format: "%UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
		value: func(x *Exchange, _ string) string { ip, _, _ := net.SplitHostPort(x.Node); return ip },
	},
	{
		Name: "balancer_port", Meaning: "The port of that node",
		Places: InResponseHeaders | inLogs, Number: true, format: "%UPSTREAM_REMOTE_PORT%",
		value: func(x *Exchange, _ string) string { _, port, _ := net.SplitHostPort(x.Node); return port },
	},
	sent("body_bytes_sent", 0),
	sent("bytes_sent", inLogs),
	{
		Name: "consumer_name", Meaning: "The username of the authenticated consumer",
		Places: everywhere &^ InConditions,
		header: "x-consumer-username", format: "%REQ(x-consumer-username)%",
		value: func(x *Exchange, _ string) string { return x.Consumer },
	},
	{
		Name: "cookie_", Meaning: "The last cookie with this name",
		Places: everywhere,
		format: `%CEL(re.capture(request.headers['cookie'], r'(?:[^;]*;)*? *NAME=([^;]*).*'))%`,
		value:  func(x *Exchange, name string) string { value, _ := Cookie(x.Header["Cookie"], name); return value },
	},
	{
		Name: "host", Meaning: "The requested host without its port, in lower case",
		Difference: "keeps the client's capitals on Envoy, which cannot remove them", DiffersIn: InLocalLimits | inHeaders | InLogFiles,
		Places: everywhere, header: wire.HostHeader, format: "%REQ(" + wire.HostHeader + "?:AUTHORITY)%", logged: wire.FormatHost,
		value: func(x *Exchange, _ string) string { return x.hostname() },
	},
	{
		Name: "hostname", Meaning: "The name of the data plane's machine",
		Places: inLogs | inHeaders, format: "%HOSTNAME%",
		value: func(x *Exchange, _ string) string { return x.Machine },
	},
	{
		Name: "http_", Meaning: "A request header as it arrived",
		Places: everywhere, header: "*", format: "%REQ(*)%",
		value: func(x *Exchange, name string) string { return headerValue(x.Header, name) },
	},
	{
		// A port of the client's choice does not make another host.
		Name: "http_host", Meaning: "The Host header; in conditions, hashes and limits without its port",
		Places: everywhere, header: wire.HostHeader, format: "%REQ(:AUTHORITY)%", logged: "%REQ(X-FORWARDED-HOST?:AUTHORITY)%",
		value: func(x *Exchange, _ string) string { return x.Host },
	},
	{
		Name: "is_args", Meaning: "`?` if the request has a query string",
		Places: InCacheKeys | inHeaders | inLogs, format: "%CEL(" + wire.QueryMarkExpression + ")%",
		value: func(x *Exchange, _ string) string { return "?"[:min(1, len(x.Query))] },
	},
	method("method"),
	{
		Name: "msec", Meaning: "When the request arrived, in seconds since 1970",
		Places: inLogs | inHeaders, format: wire.FormatUnixTime,
		value: func(x *Exchange, _ string) string {
			return strconv.FormatFloat(float64(x.Start.UnixMilli())/1000, 'f', 3, 64)
		},
	},
	query("query_string"),
	{
		Name: "remote_addr", Meaning: "The client IP address",
		Places: everywhere, format: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
		value: func(x *Exchange, _ string) string { return x.Client },
	},
	{
		Name: "request", Meaning: "The request line, such as `GET /a?x=1 HTTP/1.1`",
		Places: inLogs, format: wire.FormatRequest,
		value: func(x *Exchange, _ string) string { return x.Method + " " + x.uri() + " " + x.Protocol },
	},
	{
		Name: "request_body", Meaning: "The request body, with `include_req_body`",
		Places: InLogStores, value: func(x *Exchange, _ string) string { return x.RequestBody },
	},
	{
		Name: "request_id", Meaning: "The X-Request-Id header",
		Places: inLogs | inHeaders, format: "%REQ(X-REQUEST-ID)%",
		value: func(x *Exchange, _ string) string { return x.RequestID },
	},
	{
		Name: "request_length", Meaning: "The size of the request body in bytes",
		Difference: "counts the body only, without the request line and headers", DiffersIn: inLogs,
		Places: inLogs, Number: true, format: "%BYTES_RECEIVED%",
		value: func(x *Exchange, _ string) string { return strconv.FormatInt(x.Received, 10) },
	},
	method("request_method"),
	{
		Name: "request_time", Meaning: "The duration of the request in seconds",
		Places: inLogs, Number: true, format: wire.FormatSeconds,
		value: func(x *Exchange, _ string) string { return seconds(x.Duration) },
	},
	{
		Name: "request_uri", Meaning: "The normalized path with the query string",
		Places: everywhere, header: ":path", format: "%REQ(:PATH)%", logged: wire.FormatURI,
		value: func(x *Exchange, _ string) string { return x.uri() },
	},
	{
		Name: "resp_body", Meaning: "The response body, with `include_resp_body`",
		Places: InLogStores, value: func(x *Exchange, _ string) string { return x.ResponseBody },
	},
	{
		Name: "route_id", Meaning: "The ID of the route",
		Places: inLogs | inHeaders, format: wire.FormatRouteID,
		value: func(x *Exchange, _ string) string { return x.RouteID },
	},
	{
		Name: "route_name", Meaning: "The name of the route, or its ID",
		Places: inLogs | inHeaders, format: "%ROUTE_NAME%",
		value: func(x *Exchange, _ string) string { return x.RouteName },
	},
	{
		Name: "scheme", Meaning: "`http` or `https`",
		Places: everywhere, header: "x-forwarded-proto", format: "%REQ(X-FORWARDED-PROTO)%", logged: "%REQ(:SCHEME)%",
		value: func(x *Exchange, _ string) string { return x.Scheme },
	},
	responseHeader("sent_http_", "A response header"),
	{
		Name: "server_addr", Meaning: "The IP address that received the request",
		Places: inLogs | inHeaders, format: "%DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT%",
		value: func(x *Exchange, _ string) string { return x.Server.Addr().String() },
	},
	{
		Name: "server_port", Meaning: "The port that received the request",
		Places: InConditions | inLogs | InLocalLimits | inHeaders, Number: true, format: "%DOWNSTREAM_LOCAL_PORT%",
		value: func(x *Exchange, _ string) string { return strconv.Itoa(int(x.Server.Port())) },
	},
	{
		Name: "server_protocol", Meaning: "The HTTP version, such as `HTTP/1.1`",
		Places: inLogs | inHeaders, format: "%PROTOCOL%",
		value: func(x *Exchange, _ string) string { return x.Protocol },
	},
	{
		Name: "service_id", Meaning: "The ID of the service",
		Places: inLogs | inHeaders, format: wire.FormatServiceID,
		value: func(x *Exchange, _ string) string { return x.ServiceID },
	},
	{
		Name: "service_name", Meaning: "The name of the service, or its ID",
		Places: inLogs | inHeaders, format: "%METADATA(ROUTE:" + wire.AboutRoute + ":service)%",
		value: func(x *Exchange, _ string) string { return x.ServiceName },
	},
	{
		Name: "status", Meaning: "The response status",
		Places: inLogs | InResponseHeaders, Number: true, format: "%RESP(:STATUS)%", logged: "%RESPONSE_CODE%",
		value: func(x *Exchange, _ string) string { return strconv.Itoa(x.Status) },
	},
	{
		Name: "time_iso8601", Meaning: "When the request arrived, in UTC",
		Places: inLogs | inHeaders, format: wire.FormatISOTime,
		value: func(x *Exchange, _ string) string { return x.Start.UTC().Format("2006-01-02T15:04:05+00:00") },
	},
	{
		Name: "time_local", Meaning: "The same in the Common Log Format",
		Places: inLogs | inHeaders, format: wire.FormatLocalTime,
		value: func(x *Exchange, _ string) string { return x.Start.UTC().Format("02/Jan/2006:15:04:05 +0000") },
	},
	{
		Name: "upstream_addr", Meaning: "The address and port of the last upstream node that was tried",
		Places: inLogs | InResponseHeaders, format: "%UPSTREAM_HOST%",
		value: func(x *Exchange, _ string) string { return x.Node },
	},
	responseHeader("upstream_http_", "A response header, like `sent_http_NAME`"),
	{
		Name: "upstream_response_time", Meaning: "The duration of the last try in seconds",
		Places: inLogs, Number: true, format: wire.FormatNodeSeconds,
		value: func(x *Exchange, _ string) string { return x.ifAnswered(seconds(x.NodeDuration)) },
	},
	{
		Name: "upstream_status", Meaning: "The response status, if an upstream node responded",
		Places: inLogs | InResponseHeaders, format: wire.FormatNodeStatus,
		value: func(x *Exchange, _ string) string { return x.ifAnswered(strconv.Itoa(x.Status)) },
	},
	{
		Name: "uri", Meaning: "The normalized path, decoded",
		Difference: "is not decoded here: it keeps the escapes of the request", DiffersIn: inHeaders | InLogFiles,
		Places: everywhere, format: "%PATH(NQ:PATH)%", logged: wire.LoggedPath,
		value: func(x *Exchange, _ string) string {
			if path, err := url.PathUnescape(x.Path); err == nil {
				return path
			}
			return x.Path
		},
	},
}

func query(name string) Variable {
	return Variable{
		Name: name, Meaning: "The query string",
		Places: everywhere, format: "%CEL(" + wire.QueryExpression + ")%", logged: wire.FormatArgs,
		value: func(x *Exchange, _ string) string { return x.Query },
	}
}

func method(name string) Variable {
	return Variable{
		Name: name, Meaning: "The request method",
		Places: everywhere, header: ":method", format: "%REQ(:METHOD)%",
		value: func(x *Exchange, _ string) string { return x.Method },
	}
}

func sent(name string, differsIn Places) Variable {
	return Variable{
		Name: name, Meaning: "The size of the response body in bytes",
		Difference: "counts the body only, without the status line and headers", DiffersIn: differsIn,
		Places: inLogs, Number: true, format: "%BYTES_SENT%",
		value: func(x *Exchange, _ string) string { return strconv.FormatInt(x.Sent, 10) },
	}
}

func responseHeader(name, meaning string) Variable {
	return Variable{
		Name: name, Meaning: meaning,
		Places: InResponseHeaders | inLogs, format: "%RESP(*)%",
		value: func(x *Exchange, name string) string { return headerValue(x.ResponseHeader, name) },
	}
}

func seconds(d time.Duration) string {
	return strconv.FormatFloat(float64(d.Milliseconds())/1000, 'f', -1, 64)
}

func (x *Exchange) hostname() string {
	host := x.Host
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host = host[:i]
	}
	return strings.ToLower(host)
}

func (x *Exchange) uri() string {
	if x.Query == "" {
		return x.Path
	}
	return x.Path + "?" + x.Query
}

func (x *Exchange) ifAnswered(value string) string {
	if !x.Answered {
		return ""
	}
	return value
}
