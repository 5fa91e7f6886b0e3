package plugin

import (
	"bytes"
	"slices"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Output is what the plugins of an object are compiled to. Plugins add to it.
type Output struct {
	// PerFilter is typed_per_filter_config, by the filters' names.
	PerFilter map[string]*anypb.Any
	// Rewrite changes what is sent upstream. Routes only.
	Rewrite Rewrite
	// Answers are given in place of the upstream's, the first that matches.
	Answers []Answer
	// NewStatus reports whether all responses get another status. Without an upstream they are
	// answers, too.
	NewStatus bool
	// Aborts reports whether a filter responds to some or all requests, so that the route needs no upstream.
	Aborts bool
	// ReplacesBody is set if clients get a body from the configuration in place of that of the upstream.
	ReplacesBody bool
	// Splits send some requests to other upstreams than the route's, the first whose
	// conditions hold.
	Splits []Split
	// Upstreams are the clusters that the object's own plugins need.
	Upstreams []Upstream
	// Metadata is that of the route. Filters read it.
	Metadata *corev3.Metadata
	// Attributes are those of the route's spans beside the listener's.
	Attributes []*tracingv3.CustomTag
	// Tuning is that of the route's upstream.
	Tuning Tuning
	// Mirrors get copies of the requests.
	Mirrors []*routev3.RouteAction_RequestMirrorPolicy
	// RateLimits are those of the route.
	RateLimits []*routev3.RateLimit
	// RequestHeaders are added to what is sent upstream, after all filters.
	RequestHeaders []*corev3.HeaderValueOption
	// PrivateHeaders are removed from what is sent upstream, after all filters.
	PrivateHeaders []string
	// ResponseHeaders are added to responses.
	ResponseHeaders []*corev3.HeaderValueOption
	// Guards reports whether a plugin keeps some callers out. Requests that only the
	// upstream would take for the route's are refused then. It is set for the catalog's guards;
	// other plugins set it if a configuration makes them one.
	Guards bool
	// BodyBuffer is how much of a request's body Envoy must be able to hold, nil for what the connection allows.
	BodyBuffer *wrapperspb.UInt64Value
	// MaxBody is the limit of client-control or proxy-control on a request's body, 0 for none.
	MaxBody uint32
	// Buffered is set if bodies with a Content-Length are held too.
	Buffered bool
	// Origins are those that may read the Answers, nil without cors.
	Origins *Origins
	// Preflight is the filter that answers preflight requests, "" without one.
	Preflight string
	// PreflightHeaders is a filter that must see the responses of that one, "" if none must.
	PreflightHeaders string
	// Parts are what the object adds to shared configurations.
	Parts []Part
	// Programs deliver the code that PerFilter names. Unlike Parts, they are needed of each variant of a route.
	Programs []Part
	// Skipped are the problems of plugins that were left out without harm (Plugin.Watches).
	Skipped resource.Problems
	// Warnings say where the plugins together behave differently from APISIX. They refuse nothing.
	Warnings resource.Problems

	// object is what is compiled, owner the object that has the plugin being compiled:
	// a route or its service.
	object, owner resource.Key
	// configs are the object's plugins, and plugin is the one being compiled.
	configs []Configured
	plugin  string
	// enabled are the filters that this plugin has configured.
	enabled []string
	// guardFilters are those that any guard has configured.
	guardFilters []string
	// own is nil unless the object is a consumer, a consumer group or a credential.
	own *ownPlugins
	// rules is nil unless the object is compiled with the other global rules. instance then counts those that take
	// precedence and have the plugin being compiled.
	rules    *ruleState
	instance int
	set      *Plugins
	// route is the object if that is a route, with its service if it has one.
	route   *musterv1.Route
	service *musterv1.Service
	// serviceLabels is set together with service, which is reduced: see RouteService.
	serviceLabels func() map[string]string
	// realIP reports whether the plugin real-ip says who the client is.
	realIP bool
	// bodyReaders has the max_req_body_size of each plugin that reads bodies, and a zero value for code that does.
	bodyReaders []sizeLimit
	// claimsOf is the object whose jwt-auth leaves a token's payload for code, or nil.
	claimsOf *resource.Key
	// limitShard is the shard that holds the object's latest local limit.
	limitShard string
	// identities are the objects of JudgedAs.
	identities []string
	// conflict says what the plugin being compiled cannot do beside the others.
	conflict resource.Problems
}

// Rewrite changes host and path of a request. The zero value changes nothing.
type Rewrite struct {
	// Host is sent upstream, unless the upstream's pass_host chooses another.
	Host string
	// Path replaces the path. Without it the first of Regexes that matches changes it.
	Path    string
	Regexes []Regex
	// Computed is set if package extension makes the path and the query. Regexes is then empty, and Path is a
	// template, or "" if the new path depends on the old one.
	Computed bool
	// Original is set if the upstream gets the path as the client wrote it, after Regexes. Path and Computed are not set then.
	Original bool
	// ByCode is set if code may give the upstream another path.
	ByCode bool
}

// ChangesPath reports whether the upstream may get another path than the client sent.
func (r Rewrite) ChangesPath() bool { return r.Path != "" || len(r.Regexes) > 0 || r.Computed }

// Regex replaces the first match of a pattern in the path.
type Regex struct{ Pattern, Substitution string }

// Answer is a response that the data plane gives itself.
type Answer struct {
	// Match says which requests it answers: those with all these headers, and with a path in
	// which Path finds something.
	Match []*routev3.HeaderMatcher
	Path  string
	// Redirect, if not nil, stands in place of what follows.
	Redirect *routev3.RedirectAction
	Status   uint32
	Body     string
	// Headers replace those of the response. An empty value removes one.
	Headers map[string]string // values are written as Envoy's substitution format
	// Filters, unless nil, replace the route's PerFilter.
	Filters map[string]*anypb.Any
}

// Answered reports whether no request goes upstream.
func (o *Output) Answered() bool {
	if len(o.Answers) == 0 {
		return false
	}
	last := o.Answers[len(o.Answers)-1]
	return last.Match == nil && last.Path == ""
}

// Split shares requests out among upstreams.
type Split struct {
	// Origin is the object that has the plugin. Paths are those of its fields.
	Origin resource.Key
	// Match lists conditions as vars of a route have them, of which one must hold; none for
	// every request.
	Match []Vars
	To    []Share
}

// Vars are conditions that must all hold.
type Vars struct {
	Path string
	All  []resource.Condition
}

// Share is what an upstream gets of the requests: one of the group by its ID, one of the
// plugin's, or the route's own.
type Share struct {
	// Add and Remove change the headers of its requests.
	Add    []*corev3.HeaderValueOption
	Remove []string
	// ResponseAdd and ResponseRemove change those of the responses.
	ResponseAdd    []*corev3.HeaderValueOption
	ResponseRemove []string

	Path     string
	Weight   uint32
	ID       string
	Upstream *Upstream
}

// Upstream is one that a plugin needs.
type Upstream struct {
	*musterv1.Upstream
	// Cluster is its name in Envoy. Path is where it stands in the object.
	Cluster, Path string
	Tuning        Tuning
}

// Tuning is what plugins change about the cluster of an upstream. The zero value changes
// nothing.
type Tuning struct {
	// MaxRequests is how many requests it gets at once.
	MaxRequests uint32
	// MaxDuration is how long a request may take.
	MaxDuration time.Duration
	// Breaker keeps requests from nodes that fail.
	Breaker *Breaker
	// Cookie describes the cookie that data planes set for an upstream that hashes one. It has no name.
	Cookie *routev3.RouteAction_HashPolicy_Cookie
}

// Breaker says when a node has failed: after so many answers in a row with these statuses.
type Breaker struct {
	Statuses []int32
	Failures uint32
	Longest  time.Duration // without requests
}

// Part is what an object adds to a shared configuration.
type Part struct {
	// Plugin has the shared configuration. Name is that of the Shared, or of the filter
	// with a Common configuration.
	Plugin, Name string
	// Unique tells the parts of an object apart. Of equal ones, whichever object adds them,
	// one counts. With Field, such as "key-auth.key", it is the value of that field, and no
	// other object may have the same.
	Unique, Field string
	// Alike: other objects may have the same value with the same configuration, which then
	// counts once.
	Alike bool
	// Tolerated: a clash is refused in changed objects only, since stored ones may have it.
	Tolerated bool
	// Config is encoded: appended to the resource's own, it merges with it.
	Config []byte
	// Anonymous, if set, is the consumer that Config admits callers as. While the group does not serve
	// it, Otherwise replaces Config, or the part is left out if that is nil.
	Anonymous string
	Otherwise []byte
}

// global reports whether a global rule is compiled.
func (o *Output) global() bool { return o.object.Kind == musterv1.Kind_KIND_GLOBAL_RULE }

// warn has lint and apply report a difference from APISIX at a field of the plugin being compiled, or
// at the plugin if field is "". Use it for what Plugin.CheckNew cannot see, such as other plugins.
func (o *Output) warn(field, message, hint string) {
	o.Warnings = append(o.Warnings, resource.Problem{
		Object: o.owner, Path: strings.TrimSuffix("plugins."+o.plugin+"."+field, "."),
		Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: true,
	})
}

// addConflict refuses a field of the plugin being compiled that would admit requests which APISIX refuses.
func (o *Output) addConflict(field, message, hint string) {
	o.conflict = append(o.conflict, problemAt(field, resource.CodeConflict, message, hint)...)
}

// has reports whether any of the plugins is enabled for the same requests.
func (o *Output) has(plugins ...string) bool {
	return slices.ContainsFunc(o.configs, func(c Configured) bool { return slices.Contains(plugins, c.Name) && !c.Disabled() })
}

// filter is the name of a plugin's filter for the object.
func (o *Output) filter(name string) string {
	if o.global() {
		return GlobalPrefix + name
	}
	return name
}

// enable switches a filter on with a configuration, nil for the one that it has.
func (o *Output) enable(name string, config proto.Message) {
	if config == nil {
		config = switchedOn()
	}
	o.configure(o.filter(name), config)
}

// switchedOn switches a filter on with the configuration that it has.
func switchedOn() proto.Message { return &routev3.FilterConfig{Config: &anypb.Any{}} }

func (o *Output) configure(filter string, config proto.Message) {
	o.enabled = append(o.enabled, filter)
	if o.PerFilter == nil {
		o.PerFilter = map[string]*anypb.Any{}
	}
	AddFilters(o.PerFilter, map[string]*anypb.Any{filter: packed(config)})
}

// AddFilters adds to a typed_per_filter_config. What several plugins say to one filter merges,
// as encoded messages do when one follows the other: lists add up, and of a single field or a map's key the last value holds.
func AddFilters(to, more map[string]*anypb.Any) {
	for name, config := range more {
		had := to[name]
		switch {
		case had == nil:
			to[name] = config
		case !bytes.Equal(had.Value, config.Value):
			to[name] = &anypb.Any{TypeUrl: had.TypeUrl, Value: slices.Concat(had.Value, config.Value)}
		}
	}
}

// upstream has a cluster made for an upstream that stands at a path in a plugin's
// configuration.
func (o *Output) upstream(plugin, path string, u *musterv1.Upstream, tuning Tuning) *Upstream {
	up := Upstream{Upstream: u, Cluster: plugin + "/" + o.owner.String() + "/" + path, Path: below("plugins", plugin) + "." + path, Tuning: tuning}
	if o.owner == o.object {
		o.Upstreams = append(o.Upstreams, up)
	}
	return &up
}

// share adds to a shared configuration of a plugin, which need not be the one that is
// being compiled.
func (o *Output) share(plugin, name string, config proto.Message) {
	o.add(Part{Plugin: plugin, Name: name, Config: packed(config).Value})
}

// need has a filter's Common configuration stand in the route configuration.
func (o *Output) need(filter string) { o.add(Part{Name: filter}) }

// add adds a part, unless it is the service's: the service has added it.
func (o *Output) add(p Part) {
	if o.owner == o.object {
		o.join(p)
	}
}

// join adds a part, whichever object has the plugin.
func (o *Output) join(p Part) {
	for i, q := range o.Parts {
		if p.Plugin == q.Plugin && p.Name == q.Name && p.Unique == q.Unique {
			o.Parts[i].Config = append(q.Config, p.Config...)
			return
		}
	}
	o.Parts = append(o.Parts, p)
}

// packed wraps a message deterministically. Encoding could fail only for text
// that is not UTF-8, which neither protobuf nor JSON lets into a resource.
func packed(m proto.Message) *anypb.Any {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		value = nil
	}
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + string(m.ProtoReflect().Descriptor().FullName()), Value: value}
}
