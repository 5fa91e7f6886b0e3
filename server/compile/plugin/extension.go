package plugin

import (
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// needsAgent ends the text of a plugin that calls with failClosed.
const needsAgent = "\n\nEnvoy needs [an agent](../operate/agent-plugins.md) for this plugin; without one it responds with 503."

// extensionFilter makes one call for the plugins of APISIX's rewrite phase that package extension runs:
// Envoy merges what the route configuration and a route say to it.
func extensionFilter() Filter {
	return Filter{Name: wire.ExtensionFilter, twin: extensionOfRules, Common: consumerLimitStep(wire.GlobalStep), Config: processor()}
}

// extensionOfRules is its twin. It is not named as other twins are, so that it has a FilterKey of its own.
const extensionOfRules = "extension-of-rules"

// accessFilter makes one call for the later plugins. Its twin precedes the route's restrictions.
func accessFilter() Filter {
	return Filter{Name: wire.AccessFilter, twin: GlobalPrefix + wire.AccessFilter, Common: consumerLimitStep(wire.RouteStep), Config: processor()}
}

// callingFilter returns the filter that calls a plugin of package extension.
func (o *Output) callingFilter(plugin string) string {
	switch phase := catalog.PluginNamed(plugin).Phase; {
	case phase == catalog.Rewrite && !o.global():
		return wire.ExtensionFilter
	case phase == catalog.Rewrite:
		return extensionOfRules
	case phase == catalog.Access:
		return o.filter(wire.AccessFilter)
	}
	return wire.AccessFilter // with the cache: Envoy shows its hits to no other call
}

func processor() *extprocv3.ExternalProcessor {
	return &extprocv3.ExternalProcessor{
		GrpcService: &corev3.GrpcService{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{
			EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{ClusterName: wire.AgentCluster},
		}},
		// The agent asks for bodies, the response and more time where a request needs them.
		ProcessingMode:    &extprocv3.ProcessingMode{ResponseHeaderMode: extprocv3.ProcessingMode_SKIP},
		AllowModeOverride: true,
		MessageTimeout:    durationpb.New(2 * time.Second),
		MaxMessageTimeout: durationpb.New(wire.MaxCallTime),
		FailureModeAllow:  true,
		StatusOnError:     &typev3.HttpStatus{Code: typev3.StatusCode_ServiceUnavailable},
	}
}

// failure says what becomes of requests while Envoy reaches no agent.
type failure bool

const (
	failOpen   failure = false
	failClosed failure = true
)

// call has a plugin of package extension see the object's requests.
func (o *Output) call(plugin string, config any, fail failure) {
	o.callBy(o.callingFilter(plugin), plugin, config, fail)
}

// callBy is call with a given ext_proc filter.
func (o *Output) callBy(filter, plugin string, config any, fail failure) {
	o.addStep(filter, plugin, o.owner.String(), fail)
	o.deliver(plugin, o.owner.String(), config)
}

// addStep has an ext_proc filter call a plugin with the id of a configuration.
func (o *Output) addStep(filter, plugin, id string, fail failure) {
	key := wire.RouteStep + plugin
	if o.global() {
		key = wire.GlobalStep + wire.Instance(plugin, o.instance)
	}
	step := &extprocv3.ExtProcOverrides{GrpcInitialMetadata: []*corev3.HeaderValue{{Key: key, Value: id}}}
	if fail == failClosed { // nobody writes true, which would override this
		step.FailureModeAllow = wrapperspb.Bool(false)
	}
	o.configure(filter, &extprocv3.ExtProcPerRoute{Override: &extprocv3.ExtProcPerRoute_Overrides{Overrides: step}})
}

// guardCall compiles a plugin of package extension that keeps some requests out. With the field
// readsBody, unless that is false, it reads their bodies.
func guardCall(plugin, readsBody string) func(*Output, Config) {
	return func(out *Output, config Config) {
		fields := config.withDefaults()
		if v := fields[readsBody]; v != nil && v != false {
			if out.global() {
				out.conflict = problemAt(readsBody, resource.CodeUnsupported, "a global rule cannot read bodies: Envoy buffers them only per route", "use the plugin on services")
				return
			}
			out.readBodies(config.GetFields()[maxBodyField].GetNumberValue())
		}
		delete(fields, "hide_credentials") // see Output.RemoveCredentials
		out.call(plugin, fields, failClosed)
	}
}

// bufferForCode has Envoy hold the bodies that code reads.
func (o *Output) bufferForCode() {
	o.BodyBuffer, o.bodyReaders = wrapperspb.UInt64(wire.MaxBody), append(o.bodyReaders, sizeLimit{})
}

// deliver gives a plugin of package extension a configuration.
func (o *Output) deliver(plugin, id string, config any) { o.add(Delivered(plugin, id, config)) }

// Delivered is the part of an object that gives a plugin of package extension a configuration. It becomes
// a secret of its own, for which no Envoy asks.
func Delivered(plugin, id string, config any) Part {
	return Part{Name: wire.ExtensionSecrets + plugin + "/" + id, Config: pluginconfig.Encode(config)}
}

// checkURLs returns the problems of fields that must be URLs if they are given.
func checkURLs(config Config, example string, fields ...string) resource.Problems {
	var problems resource.Problems
	for _, name := range fields {
		if v := config.GetFields()[name]; v != nil && parseURL(v.GetStringValue()) == nil {
			problems = append(problems, problemAt(name, resource.CodeInvalid, "is not a valid URL", "for example "+example)...)
		}
	}
	return problems
}

// prune deletes the fields without effect from a decoded value. Data planes would refuse them.
func (s *Schema) prune(value any) {
	switch value := value.(type) {
	case []any:
		for i := 0; s.Items != nil && i < len(value); i++ {
			s.Items.prune(value[i])
		}
	case map[string]any:
		for name, inner := range value {
			switch field := s.Properties[name]; {
			case field == nil && (s.Values != nil || s.Type == ""): // users choose the names
			case field == nil || field.Unused || field.Ignored != "":
				delete(value, name)
			default:
				field.prune(inner)
			}
		}
	}
}
