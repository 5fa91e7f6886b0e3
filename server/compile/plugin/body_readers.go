package plugin

import (
	"bytes"
	"slices"
	"strconv"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// The plugins and the code of a route share one body, and so one limit on what is read of it. The route has that limit,
// because the configuration of a service's plugin also serves routes with another client-control.

// maxBodyField is the field by which a plugin that reads bodies limits them.
const maxBodyField = "max_req_body_size"

// maxBodySchema is its schema.
const maxBodySchema = `{"type": "integer", "minimum": 1, "description": "Maximum body size in bytes; larger bodies get 413. Without it the limit is that of client-control, or else 1 MiB. See [request bodies](../operate/agent-plugins.md#request-bodies)."}`

// sizeLimit is a limit on bodies, with the field that sets it. bytes is 0 if the field sets none.
type sizeLimit struct {
	bytes  uint64
	object resource.Key
	path   string
}

// readBodies has Envoy hold bodies for the plugin being compiled. own is its max_req_body_size, or 0.
func (o *Output) readBodies(own float64) {
	o.BodyBuffer = wrapperspb.UInt64(wire.MaxBody)
	o.bodyReaders = append(o.bodyReaders, sizeLimit{uint64(min(own, wire.MaxLargeBody)), o.owner, "plugins." + o.plugin + "." + maxBodyField})
	if own > wire.MaxLargeBody {
		o.warn(maxBodyField, "bodies above 256 MiB get 413; APISIX reads up to this size", "set it to at most "+strconv.Itoa(wire.MaxLargeBody))
	}
}

// controlLimit returns the smaller limit of the route's client-control and that of the global rules.
func (o *Output) controlLimit(ofRules GlobalBodyLimit) sizeLimit {
	const path = "plugins." + BodyLimit + ".max_body_size"
	limit := sizeLimit{uint64(ofRules.bytes), ofRules.rule, path}
	for _, c := range o.configs {
		if c.Name != BodyLimit || c.Disabled() {
			continue
		}
		if own := uint64(maxBodySize(Config{Struct: c.Config})); own > 0 && (limit.bytes == 0 || own <= limit.bytes) {
			limit = sizeLimit{own, c.Origin, path}
		}
	}
	return limit
}

// allowLargeBodies raises the limit on what the route's plugins and code read to the largest that applies to one of them.
func (o *Output) allowLargeBodies(ofRules GlobalBodyLimit) {
	if len(o.bodyReaders) == 0 {
		return
	}
	control, most := o.controlLimit(ofRules), uint64(wire.MaxBody)
	for _, own := range o.bodyReaders {
		limit := own
		if own.bytes == 0 || (control.bytes > 0 && control.bytes < own.bytes) {
			limit = control
		}
		if limit.bytes > wire.MaxBody {
			most = max(most, min(limit.bytes, wire.MaxLargeBody))
		}
	}
	if most == wire.MaxBody {
		o.warnOfSignedBodies(control)
		return
	}
	o.BodyBuffer = wrapperspb.UInt64(most)
	tellBodyLimit(o.PerFilter, most)
}

// warnOfSignedBodies warns if hmac-auth stays at 1 MiB although no setting asks for that.
func (o *Output) warnOfSignedBodies(control sizeLimit) {
	at := slices.IndexFunc(o.bodyReaders, func(l sizeLimit) bool { return l.bytes == 0 && l.path == "plugins.hmac-auth."+maxBodyField })
	if at < 0 || (control.bytes > 0 && control.bytes <= wire.MaxBody) {
		return
	}
	o.Warnings = append(o.Warnings, resource.Problem{
		Object: o.bodyReaders[at].object, Path: "plugins.hmac-auth.validate_request_body", Code: resource.CodeUnsupported, Warning: true,
		Message: "bodies above 1 MiB get 413; API7 reads up to max_req_body_size, by default 64 MiB", Hint: "set " + maxBodyField,
	})
}

// tellBodyLimit adds a limit to the calls of a typed_per_filter_config that can read bodies.
func tellBodyLimit(perFilter map[string]*anypb.Any, limit uint64) {
	more := packed(&extprocv3.ExtProcPerRoute{Override: &extprocv3.ExtProcPerRoute_Overrides{Overrides: &extprocv3.ExtProcOverrides{
		GrpcInitialMetadata: []*corev3.HeaderValue{{Key: wire.BodyLimitKey, Value: strconv.FormatUint(limit, 10)}},
	}}})
	for filter, config := range perFilter {
		if config.GetTypeUrl() == more.GetTypeUrl() && filter != StreamedBodyLimit {
			AddFilters(perFilter, map[string]*anypb.Any{filter: more})
		}
	}
}

// DropBodyLimit returns the calls of a typed_per_filter_config to wire.MaxBody. A route without an upstream needs that: Envoy
// ignores its request_body_buffer_limit, and would wait for a longer body forever.
func DropBodyLimit(perFilter map[string]*anypb.Any) {
	for filter, config := range perFilter {
		call := &extprocv3.ExtProcPerRoute{}
		if !bytes.Contains(config.GetValue(), []byte(wire.BodyLimitKey)) || config.UnmarshalTo(call) != nil || call.GetOverrides() == nil {
			continue
		}
		o := call.GetOverrides()
		o.GrpcInitialMetadata = slices.DeleteFunc(o.GrpcInitialMetadata, func(h *corev3.HeaderValue) bool { return h.GetKey() == wire.BodyLimitKey })
		perFilter[filter] = packed(call)
	}
}
