package gateway

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	otellogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/open_telemetry/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// accessLogFields are the values of an access log line that are not part of the request.
type accessLogFields struct {
	reason string // Envoy's response code details
	flags  string // Envoy's response flags
	node   string // the address of the last host that was tried
	// When the last try began, and when its response did.
	tried, answered time.Time
	sent            int64   // bytes of the response's body
	logged          *logged // nil unless the request has loggers for a store
}

// answeredByNode is the reason where a node's response was passed on.
const answeredByNode = "via_upstream"

// accessLog receives each request.
type accessLog struct {
	filter func(x *exchange) bool
	write  func(x *exchange)
}

// lineFormat is a line of JSON for each request.
type lineFormat []logField

// logField is a field of a line.
type logField struct {
	key   string // in JSON, with the colon
	value func(b []byte, x *exchange) []byte
}

func (g *Gateway) newAccessLogs(list []*accesslogv3.AccessLog) ([]accessLog, error) {
	var out []accessLog
	for i, m := range list {
		log, err := g.newAccessLog(m)
		if err != nil {
			return nil, fmt.Errorf("access_log[%d]: %w", i, err)
		}
		out = append(out, log)
	}
	return out, nil
}

func (g *Gateway) newAccessLog(m *accesslogv3.AccessLog) (log accessLog, err error) {
	if log.filter, err = newLogFilter(m.GetFilter()); err != nil {
		return log, fmt.Errorf("filter: %w", err)
	}
	config, err := m.GetTypedConfig().UnmarshalNew()
	if err != nil {
		return log, err
	}
	switch config := config.(type) {
	case *grpclogv3.HttpGrpcAccessLogConfig:
		if config.GetCommonConfig().GetGrpcService().GetEnvoyGrpc().GetClusterName() != wire.AgentCluster {
			return log, errors.New("only the agent's access log service is supported")
		}
		log.write = callLoggers
		return log, nil
	case *statsv3.Config:
		log.write, err = g.newStatsLog(config)
		return log, err
	case *otellogv3.OpenTelemetryAccessLogConfig:
		log.write, err = g.newOTLPLog(config)
		return log, err
	case *streamv3.StdoutAccessLog:
		format := config.GetLogFormat().GetJsonFormat()
		if format == nil {
			return log, errors.New("only a json_format is supported")
		}
		lines, err := newLineFormat(format)
		to := g.requestLogs.of(m.GetName())
		log.write = func(x *exchange) { g.writeLine(to, lines, x) }
		return log, err
	}
	return log, fmt.Errorf("%s is not supported", m.GetTypedConfig().MessageName())
}

// writeLine writes the line for a request, unless to is nil.
func (g *Gateway) writeLine(to func(line []byte), format interface {
	appendLine([]byte, *exchange) []byte
}, x *exchange) {
	if to == nil {
		return
	}
	buf := g.buffers.get()
	defer g.buffers.put(buf)
	to(format.appendLine((*buf)[:0], x))
}

func newLineFormat(format *structpb.Struct) (lineFormat, error) {
	var log lineFormat
	for _, name := range slices.Sorted(maps.Keys(format.GetFields())) {
		text, ok := format.GetFields()[name].GetKind().(*structpb.Value_StringValue)
		if !ok {
			return nil, fmt.Errorf("%q is not a string", name)
		}
		value, err := newLogValue(text.StringValue)
		if err != nil {
			return nil, fmt.Errorf("%q: %w", name, err)
		}
		log = append(log, logField{string(appendText(nil, name)) + ":", value})
	}
	return log, nil
}

// appendLine appends the line for a request.
func (l lineFormat) appendLine(b []byte, x *exchange) []byte {
	for i, f := range l {
		b = append(b, "{,"[min(i, 1)])
		b = append(b, f.key...)
		b = f.value(b, x)
	}
	return append(b, "}\n"...)
}

// logNumber is a number that logs tell of a request, false if there is none.
type logNumber func(x *exchange) (int64, bool)

// logNumbers are the formats whose values are numbers.
var logNumbers = map[string]logNumber{
	"%RESPONSE_CODE%":         func(x *exchange) (int64, bool) { return int64(x.status), true },
	"%BYTES_RECEIVED%":        func(x *exchange) (int64, bool) { return x.body.received(), true },
	"%BYTES_SENT%":            func(x *exchange) (int64, bool) { return x.sent, true },
	"%DOWNSTREAM_LOCAL_PORT%": func(x *exchange) (int64, bool) { return int64(x.local.Port()), true },
	"%UPSTREAM_REMOTE_PORT%":  func(x *exchange) (int64, bool) { return int64(addrPortOf(x.node).Port()), x.node != "" },
	"%DURATION%":              func(x *exchange) (int64, bool) { return x.gw.now().Sub(x.started).Milliseconds(), true },
	"%COMMON_DURATION(US_TX_BEG:US_RX_BEG:ms)%": func(x *exchange) (int64, bool) {
		return x.answered.Sub(x.tried).Milliseconds(), !x.answered.IsZero()
	},
}

// logTexts are the formats of nginx's variables that no operator of Envoy gives alone. An empty
// text stands for none.
var logTexts = map[string]func(x *exchange) string{
	wire.FormatHost: func(x *exchange) string {
		host, _ := x.headerValue("X-Forwarded-Host")
		name, _ := splitPort(host)
		return strings.ToLower(name)
	},
	wire.FormatArgs: func(x *exchange) string { return x.query },
	wire.FormatURI:  requestedURI,
	wire.FormatRequest: func(x *exchange) string {
		return x.method + " " + requestedURI(x) + " " + protocolName(x.in)
	},
	wire.FormatSeconds: func(x *exchange) string { return seconds(x.gw.now().Sub(x.started)) },
	wire.FormatNodeSeconds: func(x *exchange) string {
		if x.answered.IsZero() {
			return ""
		}
		return seconds(x.gw.now().Sub(x.tried))
	},
	wire.FormatNodeStatus: func(x *exchange) string {
		if x.reason != answeredByNode {
			return ""
		}
		return strconv.Itoa(x.status)
	},
	wire.FormatRoute:     routeURI,
	wire.FormatSpan:      func(x *exchange) string { return x.method + " " + routeURI(x) },
	wire.FormatLocalTime: func(x *exchange) string { return x.started.UTC().Format("02/Jan/2006:15:04:05 +0000") },
	wire.FormatISOTime:   func(x *exchange) string { return x.started.UTC().Format("2006-01-02T15:04:05+00:00") },
	wire.FormatUnixTime: func(x *exchange) string {
		return fmt.Sprintf("%d.%03d", x.started.Unix(), x.started.Nanosecond()/int(time.Millisecond))
	},
	wire.FormatRouteID: func(x *exchange) string {
		if x.route == nil {
			return ""
		}
		return cmp.Or(x.route.metadata[wire.LogMetadata].GetFields()["route_id"].GetStringValue(), x.route.name)
	},
	wire.FormatServiceID: func(x *exchange) string {
		if x.route == nil {
			return ""
		}
		return cmp.Or(x.route.metadata[wire.LogMetadata].GetFields()["service_id"].GetStringValue(), x.route.metadata[wire.AboutRoute].GetFields()["service"].GetStringValue())
	},
}

// requestedURI is the path with the query, before any rewrite of the path.
func requestedURI(x *exchange) string {
	if x.query == "" {
		return x.requestedPath()
	}
	return x.requestedPath() + "?" + x.query
}

// seconds writes a duration as Envoy writes a number of seconds with milliseconds.
func seconds(d time.Duration) string {
	return strconv.FormatFloat(float64(d.Milliseconds())/1000, 'g', 6, 64)
}

// newLogValue compiles a format whose value is a number where Envoy's is one, and null where
// there is none.
func newLogValue(text string) (func([]byte, *exchange) []byte, error) {
	if get := logTexts[text]; get != nil {
		return func(b []byte, x *exchange) []byte {
			if s := get(x); s != "" {
				return appendText(b, s)
			}
			return append(b, "null"...)
		}, nil
	}
	if number := logNumbers[text]; number != nil {
		return func(b []byte, x *exchange) []byte {
			if n, ok := number(x); ok {
				return strconv.AppendInt(b, n, 10)
			}
			return append(b, "null"...)
		}, nil
	}
	f, err := newFormat(text)
	if err != nil {
		return nil, err
	}
	return func(b []byte, x *exchange) []byte {
		if s := f.eval(x, x.w.Header()); s != "" {
			return appendText(b, s)
		}
		return append(b, "null"...)
	}, nil
}

// appendText appends a text in JSON.
func appendText(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c == '"' || c == '\\' || c >= utf8.RuneSelf {
			quoted, err := json.Marshal(s)
			if err != nil {
				return append(b, "null"...) // never: every text has a form in JSON
			}
			return append(b, quoted...)
		}
	}
	b = append(b, '"')
	b = append(b, s...)
	return append(b, '"')
}

// log writes the request to the access logs.
func (x *exchange) log() {
	if x.table != nil && (x.table.rollout.id != 0 || len(x.gw.meter.Watches()) > 0) {
		x.countTraffic()
	}
	if x.chain == nil { // refused before a chain was looked up
		if l := x.gw.table.Load().listeners[x.on.name]; l != nil {
			x.chain = l.from(x.peer.Addr()).find(x.serverName())
		}
	}
	if x.chain == nil {
		return
	}
	for _, l := range x.chain.logs {
		if l.filter(x) {
			l.write(x)
		}
	}
	if x.span != nil && x.span.sampled {
		x.gw.writeLine(x.chain.tracer.to.write, x.chain.tracer, x)
	}
}

// Reasons for which the gateway answers in place of an upstream, with Envoy's response flags.
var failureFlags = map[error]string{
	errConnect: "UF", errTimeout: "UF", errReset: "UC", errRefused: "UR", errProtocol: "UPE",
	errPerTry: "UT", errOverall: "UT", errIdle: "SI", errClient: "DC", errBody: "DPE", errOverloaded: "UO",
}

// fail notes why no upstream gave a response.
func (a *accessLogFields) fail(failure error, cause string, retried int) {
	a.flags = failureFlags[failure]
	if retried > 0 {
		a.flags = "URX," + a.flags
	}
	text := failure.Error()
	if cause != "" {
		text += "|" + cause
	}
	a.reason = "upstream_reset_before_response_started{" + strings.ReplaceAll(text, " ", "_") + "}"
}
