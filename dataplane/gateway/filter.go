package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

// filterTypes returns the HTTP filters that the gateway has, except the router.
func filterTypes() []filterType {
	return []filterType{
		apiKeyType,
		bufferType,
		compressorType,
		corsType,
		extProcType,
		faultType,
		headerMutationType,
		headerToMetadataType,
		jwtType,
		luaType,
		matchedType,
		oauth2Type,
		rateLimitType,
		rbacType,
		setMetadataType,
		setStateType,
	}
}

// filterType is a kind of HTTP filter: the messages that configure it, what the gateway
// honours of them, and how it compiles them.
type filterType struct {
	config   proto.Message // in a filter chain or from ECDS
	perRoute proto.Message // in typed_per_filter_config; nil if routes only switch the filter on and off
	fields   string        // of both messages and those in them, written as in supportedFields

	newFilter   func(g *Gateway, config proto.Message, previous httpFilter) (httpFilter, error)
	newOverride func(perRoute proto.Message) (any, error)
}

// httpFilter is a filter with its filter-level configuration. It is shared by all
// requests.
type httpFilter interface {
	// begin returns the filter for one request. override is the route's
	// configuration of it, nil when the route only switches it on.
	begin(override any) activeFilter
}

// activeFilter is a filter for one request.
type activeFilter interface {
	// request sees the request. If it returns a reply, that is the response.
	request(x *exchange) *reply
	// response sees the headers of every response, also of those that the gateway itself
	// or another filter makes.
	response(x *exchange, h http.Header)
}

// namedFilter is an activeFilter that finds settings of the route under its name in the chain.
type namedFilter interface {
	named(filter string) activeFilter
}

// chainFilter is one place in the chain of a connection manager.
type chainFilter struct {
	name     string
	disabled bool       // unless a route, virtual host or route configuration says otherwise
	filter   httpFilter // nil if ECDS delivers it
	// stage is the name of the filter that begins its stage of limits, or empty. See limitStage.
	stage string
}

// filterIndex has the places of a chain's filters.
type filterIndex struct {
	enabled []int // without a perFilter
	byName  map[string][]int
}

func newFilterIndex(filters []chainFilter) filterIndex {
	index := filterIndex{byName: make(map[string][]int, len(filters))}
	for i, f := range filters {
		index.byName[f.name] = append(index.byName[f.name], i)
		if !f.disabled {
			index.enabled = append(index.enabled, i)
		}
	}
	return index
}

// perFilter is an entry of typed_per_filter_config.
type perFilter struct {
	disabled bool
	override any // nil switches the filter on as it is
}

// router is the last filter, which forwards the request.
type router struct {
	suppressEnvoyHeaders bool
}

var errUnknownFilter = errors.New("is not an HTTP filter that the gateway supports")

// newFilter compiles the filter-level configuration of a filter. Its fields were checked
// with the resource that holds it. previous is the filter of the same name before the
// change, nil when there was none.
func (g *Gateway) newFilter(config *anypb.Any, previous httpFilter) (httpFilter, error) {
	m, err := config.UnmarshalNew()
	if err != nil {
		return nil, err
	}
	for _, t := range g.filterTypes {
		if config.MessageIs(t.config) {
			return t.newFilter(g, m, previous)
		}
	}
	return nil, fmt.Errorf("%s %w", config.MessageName(), errUnknownFilter)
}

// newHTTPFilters compiles the HTTP filters of a connection manager.
func (g *Gateway) newHTTPFilters(list []*hcmv3.HttpFilter, previous *filterChain) ([]chainFilter, *router, error) {
	var out []chainFilter
	var stage string
	for i, hf := range list {
		switch name := hf.GetName(); {
		case name == wire.SlashesFilter: // checkSlashes does its work
			continue
		case strings.HasSuffix(name, wire.LimitWindows): // the rateLimitFilters that follow do its work
			stage = name
			continue
		case !wire.CountsLocalLimits(name):
			stage = ""
		}
		if hf.GetConfigDiscovery() != nil {
			out = append(out, chainFilter{name: hf.GetName(), disabled: hf.GetDisabled(), stage: stage})
			continue
		}
		if hf.GetTypedConfig().MessageIs((*routerv3.Router)(nil)) {
			if i != len(list)-1 {
				return nil, nil, fmt.Errorf("filter %q: the router has to be the last filter", hf.GetName())
			}
			r := &routerv3.Router{}
			if err := hf.GetTypedConfig().UnmarshalTo(r); err != nil {
				return nil, nil, fmt.Errorf("filter %q: %w", hf.GetName(), err)
			}
			if up := r.GetUpstreamHttpFilters(); len(up) > 0 && (len(up) != 2 || up[0].GetName() != wire.UntracedFilter) {
				return nil, nil, fmt.Errorf("filter %q: upstream_http_filters: only %s is supported", hf.GetName(), wire.UntracedFilter)
			}
			return out, &router{suppressEnvoyHeaders: r.GetSuppressEnvoyHeaders()}, nil
		}
		f, err := g.newFilter(hf.GetTypedConfig(), previous.filterNamed(hf.GetName()))
		if err != nil {
			return nil, nil, fmt.Errorf("filter %q: %w", hf.GetName(), err)
		}
		out = append(out, chainFilter{name: hf.GetName(), disabled: hf.GetDisabled(), filter: f, stage: stage})
	}
	return nil, nil, errors.New("the filter chain has no router")
}

// newPerFilters compiles a typed_per_filter_config.
func (g *Gateway) newPerFilters(configs map[string]*anypb.Any) (map[string]perFilter, error) {
	if len(configs) == 0 {
		return nil, nil
	}
	out := make(map[string]perFilter, len(configs))
	for name, config := range configs {
		p, err := g.newPerFilter(config)
		if err != nil {
			return nil, fmt.Errorf("typed_per_filter_config[%q]: %w", name, err)
		}
		out[name] = p
	}
	return out, nil
}

func (g *Gateway) newPerFilter(config *anypb.Any) (perFilter, error) {
	m, err := config.UnmarshalNew()
	if err != nil {
		return perFilter{}, err
	}
	if fc, ok := m.(*routev3.FilterConfig); ok {
		switch inner := fc.GetConfig(); {
		case fc.GetDisabled():
			return perFilter{disabled: true}, nil
		case inner == nil || inner.GetTypeUrl() == "":
			return perFilter{}, nil
		default:
			return g.newPerFilter(inner)
		}
	}
	for _, t := range g.filterTypes {
		if config.MessageIs(t.perRoute) {
			override, err := t.newOverride(m)
			return perFilter{override: override}, err
		}
	}
	return perFilter{}, fmt.Errorf("%s is not supported", config.MessageName())
}

// extensionConfig is a filter delivered by ECDS.
type extensionConfig struct {
	name   string
	filter httpFilter
	stream *streamFilter // of a network filter, which lets no request pass
}

func (g *Gateway) newExtensionConfig(body *anypb.Any, previous *extensionConfig) (*extensionConfig, error) {
	m := &corev3.TypedExtensionConfig{}
	if err := g.checker.decode(body, m); err != nil {
		return nil, err
	}
	if f, err := newStreamFilter(m.GetTypedConfig()); !errors.Is(err, errNoStreamFilter) {
		return &extensionConfig{name: m.GetName(), filter: missingFilter{}, stream: f}, err
	}
	var old httpFilter
	if previous != nil {
		old = previous.filter
	}
	f, err := g.newFilter(m.GetTypedConfig(), old)
	if err != nil {
		return nil, err
	}
	return &extensionConfig{name: m.GetName(), filter: f}, nil
}

// selectFilters finds the filters that are on for a request. The most specific of
// route, virtual host and route configuration decides.
func (x *exchange) selectFilters() {
	// A chain has over a hundred filters, of which a request uses a few.
	places := append(make([]int, 0, 32), x.chain.index.enabled...)
	for _, configured := range [...]map[string]perFilter{x.route.perFilter, x.vhost.perFilter, x.routeConfig.perFilter} {
		for name := range configured {
			places = append(places, x.chain.index.byName[name]...)
		}
	}
	slices.Sort(places)
	var stage string
	for _, i := range slices.Compact(places) {
		cf := &x.chain.filters[i]
		per, _ := x.perFilter(cf.name)
		if per.disabled {
			continue
		}
		if cf.stage != stage {
			stage = cf.stage
			x.active = append(x.active, stageBoundary(stage != ""))
		}
		f := cf.filter
		if f == nil {
			ext, ok := x.table.extensions.Get([]byte(cf.name))
			if !ok {
				x.active = append(x.active, missingFilter{})
				continue
			}
			f = ext.filter
		}
		if a := f.begin(per.override); a != nil {
			if n, ok := a.(namedFilter); ok {
				a = n.named(cf.name)
			}
			x.active = append(x.active, a)
		}
	}
	if stage != "" {
		x.active = append(x.active, stageBoundary(false))
	}
}

// missingFilter stands for a filter whose configuration ECDS has not delivered. It lets
// no request pass.
type missingFilter struct{}

func (f missingFilter) begin(any) activeFilter { return f }

func (missingFilter) request(*exchange) *reply {
	return &reply{status: http.StatusInternalServerError}
}

func (missingFilter) response(*exchange, http.Header) {}

func (x *exchange) perFilter(name string) (perFilter, bool) {
	if x.route != nil {
		if p, ok := x.route.perFilter[name]; ok {
			return p, true
		}
	}
	if x.vhost != nil {
		if p, ok := x.vhost.perFilter[name]; ok {
			return p, true
		}
	}
	p, ok := x.routeConfig.perFilter[name]
	return p, ok
}
