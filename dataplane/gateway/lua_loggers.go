package gateway

import (
	"io"
	"net/http"
	"sync"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/extension/loggers"
	"github.com/musterhq/muster/wire"
)

// loggerFields is what the gateway takes of the access log service. It calls the loggers itself.
const loggerFields = `
envoy.extensions.access_loggers.grpc.v3.HttpGrpcAccessLogConfig: common_config additional_request_headers_to_log
envoy.extensions.access_loggers.grpc.v3.CommonGrpcAccessLogConfig: log_name grpc_service buffer_flush_interval filter_state_objects_to_log custom_tags
envoy.type.tracing.v3.CustomTag.Metadata: kind metadata_key
envoy.type.metadata.v3.MetadataKind: route
envoy.type.metadata.v3.MetadataKind.Route:
`

// loggersFilter stands for wire.LoggersScript.
type loggersFilter struct{}

func (loggersFilter) begin(any) activeFilter { return &logged{} }

// logged is what loggers need of a request before other filters change it.
type logged struct {
	record                    loggers.Record
	requestBody, responseBody beginning
}

// loggers yields the settings of the request's loggers, by plugin.
func (x *exchange) loggers(yield func(string, map[string]*structpb.Value) bool) {
	ofRules, _ := x.routeConfig.perFilter[wire.LogMetadata].override.(*structpb.Struct)
	for _, settings := range []*structpb.Struct{ofRules, x.route.metadata[wire.LogMetadata]} {
		for instance, logger := range settings.GetFields() {
			plugin, _ := wire.CutInstance(instance)
			if s := logger.GetStructValue(); s != nil && !yield(plugin, s.GetFields()) {
				return
			}
		}
	}
}

func (l *logged) request(x *exchange) *reply {
	x.logged = l
	l.record = loggers.Record{
		Start: x.started, Method: x.method, Scheme: x.scheme, Host: x.host, URI: x.fullPath(), Protocol: protocolName(x.in),
		Server: x.local, Request: loggers.Message{Header: x.in.Header.Clone()},
	}
	if x.upgrade != "" {
		return nil
	}
	for _, logger := range x.loggers {
		l.requestBody.limit = max(l.requestBody.limit, int(logger[wire.LoggerRequestBody].GetNumberValue()))
		l.responseBody.limit = max(l.responseBody.limit, int(logger[wire.LoggerResponseBody].GetNumberValue()))
	}
	l.requestBody.room, l.responseBody.room = &x.room, &x.room
	if l.requestBody.limit > 0 && x.in.ContentLength != 0 {
		x.in.Body = loggedBody{x.in.Body, &l.requestBody}
	}
	if l.responseBody.limit > 0 {
		x.w = loggedWriter{x.w, &l.responseBody}
	}
	return nil
}

func (*logged) response(*exchange, http.Header) {}

// callLoggers gives a finished request to its loggers.
func callLoggers(x *exchange) {
	if x.logged == nil {
		return
	}
	r, now := &x.logged.record, x.gw.now()
	r.Duration, r.Status, r.Client = now.Sub(x.started), x.status, x.client.String()
	if x.real.IsValid() {
		r.Client = x.real.String()
	}
	r.Request.Body, r.Request.Size = x.logged.requestBody.bytes(), x.body.received()
	r.Response = loggers.Message{Header: x.w.Header(), Body: x.logged.responseBody.bytes(), Size: x.sent}
	r.RouteID, r.ServiceID = logTexts[wire.FormatRouteID](x), logTexts[wire.FormatServiceID](x)
	r.RouteName, r.ServiceName = x.route.name, x.route.metadata[wire.AboutRoute].GetFields()["service"].GetStringValue()
	r.Consumer, _ = x.headerValue("X-Consumer-Username")
	r.RequestID, _ = x.headerValue("X-Request-Id")
	r.Node, r.Answered, r.NodeDuration = x.node, x.reason == answeredByNode, now.Sub(x.tried)
	for plugin, logger := range x.loggers {
		loggers.Log(x.gw.plugins, plugin, logger[wire.LoggerID].GetStringValue(), r)
	}
}

// beginning keeps the first bytes of a body. A transport may still read the request's when it is logged.
type beginning struct {
	limit int // lowered if there is no room
	room  *bodyMemory
	mu    sync.Mutex
	kept  []byte
}

func (b *beginning) add(p []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p = p[:min(len(p), b.limit-len(b.kept))]
	if kept, fits := growBody(b.kept, len(p), b.limit, b.room.takeSpare); fits {
		b.kept = append(kept, p...)
	} else {
		b.limit = len(b.kept)
	}
}

func (b *beginning) bytes() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.kept
}

type loggedBody struct {
	io.ReadCloser
	to *beginning
}

func (b loggedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.to.add(p[:n])
	return n, err
}

type loggedWriter struct {
	http.ResponseWriter
	to *beginning
}

func (w loggedWriter) Write(p []byte) (int, error) {
	w.to.add(p)
	return w.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (w loggedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
