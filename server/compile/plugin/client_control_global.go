package plugin

import (
	"slices"
	"strconv"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// The route configuration checks Content-Length for the client-control of global rules. It cannot hold or count other
// bodies, because its filters would also get WebSockets and bodies with a length. So each route does that.

// GlobalBodyLimit is what the client-control of all global rules amounts to. The zero value limits nothing.
type GlobalBodyLimit struct {
	// bytes is the smallest limit above 0, and rule has it.
	bytes uint32
	rule  resource.Key
	// streaming is that of the first rule with a limit.
	streaming bool
}

// GlobalBodyLimit returns the limit of a group's global rules, which must be ordered by id.
func (s *Plugins) GlobalBodyLimit(rules []Rule) (limit GlobalBodyLimit) {
	var limiting []Rule
	for _, rule := range rules {
		if i := slices.IndexFunc(rule.Configs, func(c Configured) bool { return c.Name == BodyLimit }); i >= 0 {
			limiting = append(limiting, Rule{rule.Key, rule.Owner, rule.Configs[i : i+1]})
		}
	}
	for _, rule := range s.CompileGlobalRules(limiting) {
		if rule.Output.rules != nil {
			limit = rule.Output.rules.bodyLimit
		}
	}
	return limit
}

func compileGlobalBodyLimit(out *Output, config Config) {
	most, streaming := maxBodySize(config), isStreaming(config)
	if most == 0 {
		return
	}
	// The first check precedes every proxy-rewrite, which could remove the header. The second sees the length of a held body.
	check := lengthPolicy(wire.Instance(BodyLimit, out.instance), most)
	out.enable(uriBlockerFilter, check)
	out.configure(BodyLength, check)
	if out.rules == nil {
		return
	}
	limit := &out.rules.bodyLimit
	if out.claim(claim{field: "streaming", subject: "whether bodies without Content-Length are held", value: strconv.FormatBool(streaming)}) {
		limit.streaming = streaming
	}
	if limit.bytes == 0 || most < limit.bytes {
		limit.bytes, limit.rule = most, out.object
	}
}

// LimitBodies applies the limit of the global rules to the compiled plugins of a route, unless the route's own limit is
// no larger. grpc says whether the route's upstream speaks gRPC. The route needs the result as it does [Output.Programs].
// It also settles how much of a body the route's plugins and code can read.
func (o *Output) LimitBodies(limit GlobalBodyLimit, grpc bool) []Part {
	o.allowLargeBodies(limit)
	if limit.bytes == 0 || (o.MaxBody > 0 && o.MaxBody <= limit.bytes) {
		return nil
	}
	holds, counts := o.PerFilter[BodyLimit] != nil, limit.streaming || o.says(BodyLimit, "streaming", true)
	o.MaxBody = 0 // the route configuration checks Content-Length
	for _, filter := range []string{BodyLimit, BodyLength, StreamedBodyLimit} {
		delete(o.PerFilter, filter)
	}
	streams := counts || grpc || o.says(ProxyControl, "request_buffering", false)
	if holds || !streams {
		o.configure(BodyLimit, bufferOf(limit.bytes))
		return nil
	}
	if !counts {
		o.Warnings = append(o.Warnings, resource.Problem{
			Object: limit.rule, Path: "plugins." + BodyLimit, Code: resource.CodeUnsupported, Warning: true,
			Message: "on routes to gRPC upstreams or with request_buffering: false, an Envoy without an agent responds with 503 to bodies without Content-Length",
			Hint:    "run Envoys with their agents; embedded gateways need none",
		})
	}
	id := "of-rules/" + strconv.FormatUint(uint64(limit.bytes), 10)
	o.addStep(StreamedBodyLimit, BodyLimit, id, failClosed)
	config := Delivered(BodyLimit, id, map[string]any{"max_body_size": limit.bytes})
	config.Unique = id
	return []Part{config}
}

// says reports whether an enabled plugin of the object has a field, with a value.
func (o *Output) says(plugin, field string, value bool) bool {
	return slices.ContainsFunc(o.configs, func(c Configured) bool {
		given := c.Config.GetFields()[field]
		return c.Name == plugin && !c.Disabled() && given != nil && given.GetBoolValue() == value
	})
}
