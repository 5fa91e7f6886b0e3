package translate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

type (
	object  = map[string]any
	plugins = map[string]*structpb.Struct
)

// httpRoute adds a route for each match of an HTTPRoute or GRPCRoute, for the hosts but those in
// except. It returns what is wrong with rules; their requests are answered 500.
// For leads see extend.
func (t *translator) httpRoute(o *Object, l *listener, hosts, except []string, leads bool) (a attachment) {
	converter := t.converter(o.Namespace, func(namespace, name, port string) (*musterv1.Node, error) {
		node, warnings := t.mirror(o.Key(), Key{"Service", namespace, name}, port)
		a.warnings = append(a.warnings, warnings...)
		return node, nil
	})
	unapplied := cmp.Or(unappliedGuard(o), t.foreignGuard(o, l))
	for i, rule := range body[route](o).Spec.Rules {
		converted := converter.Rule(o.Kind, rule.json, convert.Listener{Scheme: strings.ToLower(string(l.Protocol)), Port: l.Port})
		unresolved, problem := t.missingExtension(o, rule) != nil, firstProblem(converted)
		guard := cmp.Or(unapplied, o.unknownAt("rules", i))
		for _, text := range textsOf(converted.Warnings) {
			a.warnings = append(a.warnings, fmt.Sprintf("rules[%d].%s", i, text))
		}
		if rule.SessionPersistence != nil {
			a.warnings = append(a.warnings, fmt.Sprintf("rules[%d].sessionPersistence: is skipped: it is not supported, so any endpoint may get a request", i))
		}
		upstream, more := t.forward(o, l.gateway, rule, converted)
		for j, r := range converted.Routes {
			r.Id, r.Name = routeID(o, fmt.Sprintf("%02d.%02d", i, j), l.id, l.host), o.Key().String()+"/"+strconv.Itoa(i)
			r.ListenerIds, r.UpstreamId, r.Timeout = []string{l.id}, upstream, rule.timeout()
			if hosts[0] != "" {
				r.Hosts = hosts
			}
			excludeHosts(r, except)
			for name, config := range more {
				r.Plugins[name] = cmp.Or(r.Plugins[name], config)
			}
			name, _ := rule.Name.(string)
			closes, warnings := t.extend(o, l.gateway, name, r, leads)
			guard, a.warnings = cmp.Or(guard, closes), append(a.warnings, warnings...)
			if upstream != "" {
				r.EnableWebsocket = new(o.Kind == "HTTPRoute")
				forwardPort(r, l.Port)
			}
			if unresolved || problem != "" || guard != "" {
				t.put(o.Key(), Closed(r))
			} else {
				t.put(o.Key(), routeResource(r))
			}
		}
		if problem != "" && !unresolved {
			a.invalid = append(a.invalid, fmt.Sprintf("rules[%d].%s", i, problem))
		} else if guard != "" {
			a.invalid = append(a.invalid, fmt.Sprintf("rules[%d]: %s", i, guard))
		}
	}
	return a
}

// firstProblem says what of a rule cannot be served.
func firstProblem(converted convert.Rule) string {
	if len(converted.Problems) == 0 {
		return ""
	}
	return converted.Problems[0].Path + ": " + converted.Problems[0].Message
}

func routeResource(r *musterv1.Route) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}}
}

// Closed returns a route that answers the requests of an invalid one with 500. Without it a wider
// route would get them, which may let everybody in.
func Closed(r *musterv1.Route) *musterv1.Resource {
	return routeResource(&musterv1.Route{
		Id: r.Id, Name: r.Name, ListenerIds: r.ListenerIds, Priority: r.Priority, WidePriority: r.WidePriority,
		Hosts: r.Hosts, Uris: r.Uris, Methods: r.Methods, Vars: r.Vars, RemoteAddrs: r.RemoteAddrs,
		Plugins: answer(http.StatusInternalServerError),
	})
}

func answer(status int) plugins {
	return plugins{"mocking": config(object{"response_status": status, "response_example": "", "content_type": "text/plain", "with_mock_header": false})}
}

func config(fields object) *structpb.Struct {
	s, _ := structpb.NewStruct(fields) // they hold the types of JSON only
	return s
}

// forward returns the upstream of a rule, and the plugins that share its requests out. The share of
// invalid backends is answered with an error.
func (t *translator) forward(o *Object, g *gateway, r rule, converted convert.Rule) (upstream string, _ plugins) {
	var shares []any
	var total, lost float64
	for i, ref := range r.BackendRefs {
		weight := float64(ptr.Deref(ref.Weight, 1))
		if total += weight; weight == 0 {
			continue
		}
		id := t.httpUpstream(o, g, r, ref)
		if id == "" {
			lost += weight
			continue
		}
		share := object{"upstream_id": id, "weight": weight}
		if headers := converted.Headers[i]; headers != nil {
			share["headers"] = headers
		}
		if headers := converted.ResponseHeaders[i]; headers != nil {
			share["response_headers"] = headers
		}
		upstream, shares = cmp.Or(upstream, id), append(shares, share)
	}
	status, out := http.StatusInternalServerError, plugins{}
	if o.Kind == "GRPCRoute" {
		status = http.StatusServiceUnavailable // UNAVAILABLE
	}
	if upstream == "" {
		return "", answer(status)
	}
	if len(shares) > 1 || len(converted.Headers)+len(converted.ResponseHeaders) > 0 {
		out["traffic-split"] = config(object{"rules": []any{object{"weighted_upstreams": shares}}})
	}
	if lost > 0 {
		out["fault-injection"] = config(object{"abort": object{"http_status": status, "percentage": math.Round(100 * lost / total)}})
	}
	return upstream, out
}

// httpUpstream returns the id of the upstream for a backend, empty if that is not valid.
func (t *translator) httpUpstream(o *Object, g *gateway, r rule, ref gatewayv1.BackendRef) string {
	b, f := t.backendRef(o.Key(), ref)
	if f != nil {
		return ""
	}
	u := t.converter(b.service.Namespace, nil).Backend(o.Kind, b.service.Name, b.name, b.appProtocol)
	u.Scheme = cmp.Or(u.Scheme, "http")
	if p := t.policyFor(b.servicePort, g); p != nil {
		if p.refused != nil {
			return ""
		}
		u.Scheme, u.Tls = strings.TrimSuffix(u.Scheme, "s")+"s", p.tlsFor(g)
	}
	if r.Retry != nil {
		u.Retries = new(r.retries())
		for _, code := range r.Retry.Codes {
			u.RetryStatuses = append(u.RetryStatuses, int32(code))
		}
	}
	return t.upstream(o.Key(), u, b)
}

func (r rule) retries() int32 {
	if r.Retry == nil {
		return 0
	}
	return int32(min(ptr.Deref(r.Retry.Attempts, 3), math.MaxUint16))
}

// timeout bounds the whole request by timeouts.request, and by timeouts.backendRequest for each try.
func (r rule) timeout() *musterv1.Timeout {
	if r.Timeouts == (gatewayv1.HTTPRouteTimeouts{}) {
		return nil
	}
	seconds := func(field *gatewayv1.Duration) float64 {
		d, _ := time.ParseDuration(text(field, "0s")) // the API server has checked it
		return d.Seconds()
	}
	const day = 24 * 60 * 60 // for 0s, no limit
	request, try := seconds(r.Timeouts.Request), seconds(r.Timeouts.BackendRequest)
	tries, idle := try*float64(1+r.retries()), cmp.Or(try, request, day)
	return &musterv1.Timeout{Total: min(cmp.Or(request, tries), cmp.Or(tries, request)), Send: idle, Read: idle}
}

func excludeHosts(r *musterv1.Route, hosts []string) {
	if len(hosts) == 0 {
		return
	}
	regex := strings.NewReplacer(`\*`, ".+", " ", "|").Replace(regexp.QuoteMeta(strings.Join(hosts, " ")))
	r.Vars, _ = structpb.NewList(append(r.GetVars().AsSlice(), []any{"host", "!", "~~", "^(?:" + regex + ")$"})) // of texts
}

// forwardPort tells backends the Gateway's port. Data planes know only the one that its Service leads to.
func forwardPort(r *musterv1.Route, port int32) {
	const header = "x-forwarded-port"
	r.Plugins["proxy-rewrite"] = cmp.Or(r.Plugins["proxy-rewrite"], config(nil))
	fields := r.Plugins["proxy-rewrite"].Fields
	for _, name := range []string{"headers", "set"} {
		if fields[name].GetStructValue() == nil {
			fields[name] = structpb.NewStructValue(config(nil))
		}
		fields = fields[name].GetStructValue().Fields
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(fields)), func(name string) bool { return strings.EqualFold(name, header) }) {
		fields[header] = structpb.NewStringValue(strconv.Itoa(int(port)))
	}
}
