package gateway

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

// extProcType runs in this process the plugins for which Envoy calls its agent.
var extProcType = filterType{
	config: (*extprocv3.ExternalProcessor)(nil), perRoute: (*extprocv3.ExtProcPerRoute)(nil),
	fields: `
envoy.extensions.filters.http.ext_proc.v3.ExternalProcessor: grpc_service failure_mode_allow processing_mode message_timeout max_message_timeout allow_mode_override status_on_error
envoy.extensions.filters.http.ext_proc.v3.ProcessingMode: request_header_mode request_body_mode response_header_mode
envoy.extensions.filters.http.ext_proc.v3.ExtProcPerRoute: overrides
envoy.extensions.filters.http.ext_proc.v3.ExtProcOverrides: grpc_initial_metadata failure_mode_allow
envoy.config.core.v3.GrpcService: envoy_grpc
envoy.config.core.v3.GrpcService.EnvoyGrpc: cluster_name
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		if m.(*extprocv3.ExternalProcessor).GetGrpcService().GetEnvoyGrpc().GetClusterName() != wire.AgentCluster {
			return nil, errors.New("grpc_service: only the cluster " + wire.AgentCluster + " is supported")
		}
		return extProcFilter{}, nil
	},
	newOverride: func(m proto.Message) (any, error) { return m.(*extprocv3.ExtProcPerRoute).GetOverrides(), nil },
}

type extProcFilter struct{}

func (extProcFilter) begin(any) activeFilter { return &pluginCall{} }

// pluginCall is the filter for one request.
type pluginCall struct {
	filter string // its name in the chain
	req    *extension.Request
	resp   extension.Response
}

func (c *pluginCall) named(filter string) activeFilter {
	c.filter = filter
	return c
}

// steps returns those of the global rules and the route: Envoy merges the configurations of this filter.
func (x *exchange) steps(filter string) (steps extension.Steps, failClosed bool, err error) {
	for _, per := range [...]map[string]perFilter{x.routeConfig.perFilter, x.route.perFilter} {
		o, _ := per[filter].override.(*extprocv3.ExtProcOverrides)
		if allow := o.GetFailureModeAllow(); allow != nil {
			failClosed = !allow.GetValue()
		}
		for _, named := range o.GetGrpcInitialMetadata() {
			if err == nil {
				steps, err = x.gw.plugins.WithStep(steps, named.GetKey(), named.GetValue())
			}
		}
	}
	return steps, failClosed, err
}

// bodyLimit returns the value of wire.BodyLimitKey that the route gives a filter, or "".
func (x *exchange) bodyLimit(filter string) string {
	o, _ := x.route.perFilter[filter].override.(*extprocv3.ExtProcOverrides)
	for _, named := range o.GetGrpcInitialMetadata() {
		if named.GetKey() == wire.BodyLimitKey {
			return named.GetValue()
		}
	}
	return ""
}

// readBody is holdBody for plugins. Those of several filters share one copy of a large body.
func (x *exchange) readBody(limit int64) ([]byte, error) {
	if held, ok := x.in.Body.(*http1.BufferedBody); ok && len(held.Unread) > wire.MaxBody && int64(len(held.Unread)) <= limit {
		return held.Unread, nil
	}
	var taken int64
	return x.holdBody(limit, func(n int) bool {
		taken += int64(max(n, 0))
		return x.takeForPlugins(n, max(taken, x.in.ContentLength))
	})
}

// takeForPlugins takes n bytes for a body that has at least length bytes.
func (x *exchange) takeForPlugins(n int, length int64) bool {
	if length > wire.MaxBody {
		return x.room.takeLarge(n)
	}
	return x.room.take(n)
}

func (c *pluginCall) request(x *exchange) *reply {
	steps, failClosed, err := x.steps(c.filter)
	if err != nil && failClosed { // Apply has refused the configuration, and said why
		return &reply{status: http.StatusServiceUnavailable, reason: "ext_proc_error"}
	}
	r := &extension.Request{
		Method: cmp.Or(x.newMethod, x.method), Scheme: cmp.Or(x.in.Header.Get("X-Forwarded-Proto"), x.scheme),
		Host: x.host, Path: x.path, Query: x.query, Target: x.in.RequestURI, UpstreamPath: x.upstreamPath,
		Header: x.in.Header, Client: cmp.Or(x.real, x.client),
	}
	if r.Upgrade = x.upgrade != ""; x.in.ContentLength != 0 && !r.Upgrade {
		x.gw.plugins.LargeBodies().Allow(r, x.bodyLimit(c.filter))
		r.ReadBody = func() ([]byte, error) { return x.readBody(r.BodyLimit()) }
	} else if x.in.ContentLength != 0 {
		r.ReadBody = extension.UpgradeBody
	}
	if x.extended != nil {
		r.OnDone(x.extended.Done)
	}
	x.extended, c.req = r, r
	if answer := steps.Run(x.in.Context(), r); answer != nil {
		return cmp.Or(x.unheld, &reply{status: answer.Status, header: answer.Header, body: string(answer.Body), reason: wire.PluginAnswered})
	}
	if body, set := r.NewBody(); set {
		if !x.takeForPlugins(len(body)-freeBody, int64(len(body))) {
			return overloaded
		}
		x.setBody(body)
	}
	if r.MaxBody > 0 && x.in.ContentLength != 0 {
		x.in.Body = http.MaxBytesReader(nil, x.in.Body, r.MaxBody)
	}
	if x.path = r.Path; r.Query != x.query {
		x.query, x.hasQuery = r.Query, r.Query != ""
	}
	if r.WantsResponse() {
		x.active = slices.Concat([]activeFilter{&pluginBody{resp: &c.resp}}, x.active)
	}
	return nil
}

func (c *pluginCall) response(x *exchange, h http.Header) {
	if c.req != nil && c.req.WantsResponse() {
		c.resp.Status, c.resp.Header, c.resp.Reserve = x.status, h, x.room.takeSpare
		if c.req.Respond(&c.resp); c.resp.Rewrites() {
			c.resp.Reserve = x.room.take
		}
		x.upgradeRefused = x.upgradeRefused || x.status == http.StatusSwitchingProtocols && c.resp.Status != x.status
		x.status = c.resp.Status
	}
}

// pluginBody passes the body of a response through the plugins. As the first filter it wraps the
// writer last, and so gets the body before it is compressed.
type pluginBody struct {
	http.ResponseWriter
	resp *extension.Response
}

func (*pluginBody) request(*exchange) *reply { return nil }

func (w *pluginBody) response(x *exchange, _ http.Header) {
	if w.resp.WantsBody() && x.newBody == nil {
		w.ResponseWriter, x.w = x.w, w
	}
}

// passReplaced gives the plugins the body that x.newBody replaces, as Envoy does. So proxy-cache stores the
// original, and each hit is rewritten for its own request. The client waits for this, so after
// finishTimeout it calls stop, which must end the reading.
func (x *exchange) passReplaced(body io.Reader, stop func()) {
	for _, f := range x.active {
		w, ok := f.(*pluginBody)
		if !ok || !w.resp.WantsBody() {
			continue
		}
		timer := time.AfterFunc(x.gw.finishTimeout, stop)
		whole, err := io.ReadAll(io.LimitReader(body, extension.MaxResponse+1))
		if timer.Stop(); err == nil {
			whole, err = w.resp.Pass(whole, true)
		}
		if err != nil {
			return
		}
		body = bytes.NewReader(whole)
	}
}

// pluginsEndBody reports whether a plugin has ended the response before the upstream. No plugin then copies the body.
func (x *exchange) pluginsEndBody() bool {
	ended := slices.ContainsFunc(x.active, func(f activeFilter) bool {
		w, ok := f.(*pluginBody)
		return ok && w.resp.Ended()
	})
	for i := 0; ended && i < len(x.active); i++ {
		if w, ok := x.active[i].(*pluginBody); ok {
			w.resp.DropCopies()
		}
	}
	return ended
}

func (w *pluginBody) Write(p []byte) (int, error) { return len(p), w.pass(p, false) }

// errBrokenOff is the error of a body that plugins cannot pass on. The client must not take the response for complete.
var errBrokenOff = errors.New("a plugin has broken the response off")

func (w *pluginBody) pass(p []byte, last bool) error {
	p, err := w.resp.Pass(p, last)
	if err != nil {
		return errors.Join(errBrokenOff, err)
	}
	if len(p) > 0 {
		_, err = w.ResponseWriter.Write(p)
	}
	return err
}

// Unwrap is for http.ResponseController.
func (w *pluginBody) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Close writes what was held back.
func (w *pluginBody) Close() error {
	err := w.pass(nil, true)
	if c, ok := w.ResponseWriter.(interface{ Close() error }); ok {
		return errors.Join(err, c.Close())
	}
	return err
}
