package closed

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Plugin is the plugin that responds for a closed route.
const Plugin = "mocking"

const (
	status    = 503
	marker    = "closed: "
	maxReason = 512
)

// Config returns the configuration of [Plugin] that responds with 503. Clients see the reason.
func Config(why string) *structpb.Struct {
	why = strings.ToValidUTF8(why[:min(len(why), maxReason)], "")
	return &structpb.Struct{Fields: map[string]*structpb.Value{
		"response_status":  structpb.NewNumberValue(status),
		"response_example": structpb.NewStringValue(marker + why + "\n"),
		"content_type":     structpb.NewStringValue("text/plain"),
		"with_mock_header": structpb.NewBoolValue(false),
	}}
}

// Is reports whether the plugins of a route or service include a [Config].
func Is(plugins map[string]*structpb.Struct) bool {
	fields := plugins[Plugin].GetFields()
	return fields["response_status"].GetNumberValue() == status && fields["_meta"] == nil &&
		strings.HasPrefix(fields["response_example"].GetStringValue(), marker)
}

// Route returns the closed replacement of a route of a service, which may be nil. The replacement
// refers to no service, plugin config or upstream, so it inherits nothing. It keeps the valid parts
// of the match and widens the others; problems name further parts to widen, by their paths.
//
// If a host has to become "any host" while others remain, a second route covers it: a route without
// hosts would lose to every route that names one.
func Route(r *musterv1.Route, service *musterv1.Service, why string, problems ...resource.Problem) []*musterv1.Route {
	w := widener{problems: problems}
	out := &musterv1.Route{Id: r.GetId(), Plugins: map[string]*structpb.Struct{Plugin: Config(why)}}
	if !valid(&musterv1.Route{Id: r.GetId()}) || r.GetId() == "" {
		out.Id = resource.GeneratedID(r.GetId())
	}
	if valid(&musterv1.Route{Name: r.GetName(), Desc: r.GetDesc()}) {
		out.Name, out.Desc = r.GetName(), r.GetDesc()
	}
	for key, text := range r.GetLabels() {
		if valid(&musterv1.Route{Labels: map[string]string{key: text}}) {
			if out.Labels == nil {
				out.Labels = map[string]string{}
			}
			out.Labels[key] = text
		}
	}
	if r.Status != nil && r.GetStatus() == 0 {
		out.Status = proto.Int32(0)
	}
	out.Uris = w.uris(service.GetPathPrefix(), r.GetUris())
	out.Methods = w.all("methods", r.GetMethods(), func(list []string) *musterv1.Route { return &musterv1.Route{Methods: list} })
	out.RemoteAddrs = w.all("remote_addrs", r.GetRemoteAddrs(), func(list []string) *musterv1.Route { return &musterv1.Route{RemoteAddrs: list} })
	out.ListenerIds = w.all("listener_ids", either(r.GetListenerIds(), service.GetListenerIds()), func(list []string) *musterv1.Route {
		return &musterv1.Route{ListenerIds: list}
	})
	out.Vars = w.vars(r.GetVars())
	hosts, anyHost := w.hosts(either(r.GetHosts(), service.GetHosts()))
	out.Hosts = hosts
	// Among routes for one path, the priority decides before the number of conditions.
	priority := resource.RoutePriority(r)
	switch {
	case w.moved:
		resource.SetRoutePriority(out, math.MaxInt32) // the compiler puts it before wider ones too
	case w.dropped:
		resource.SetRoutePriority(out, precedence.Above(priority))
	case r.Priority != nil:
		resource.SetRoutePriority(out, priority)
	}
	if !anyHost || len(hosts) == 0 {
		return []*musterv1.Route{out}
	}
	rest := proto.CloneOf(out)
	rest.Id, rest.Name, rest.Hosts = resource.GeneratedID(out.GetId(), "any host"), cmp.Or(out.GetName(), out.GetId())+" (any host)", nil
	return []*musterv1.Route{out, rest}
}

func either(own, inherited []string) []string {
	if len(own) > 0 {
		return own
	}
	return inherited
}

// valid reports whether the fields that are set in a route are valid.
func valid(r *musterv1.Route) bool {
	r.Id, r.ServiceId = cmp.Or(r.GetId(), "id"), "id"
	if len(r.GetUris()) == 0 {
		r.Uris = []string{"/"}
	}
	refused, _ := resource.Validate(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}}).Warnings()
	return len(refused) == 0
}

// widener makes the parts of a match valid.
type widener struct {
	problems resource.Problems
	// dropped is set once a condition is left out, moved once a path or host is widened.
	dropped, moved bool
}

// refused reports whether a problem is about a field or a part of it.
func (w *widener) refused(field string) bool {
	return slices.ContainsFunc(w.problems, func(p resource.Problem) bool { return strings.HasPrefix(p.Path, field) })
}

// all returns a list of alternatives, or none, which matches everything, if one is invalid.
func (w *widener) all(field string, list []string, route func([]string) *musterv1.Route) []string {
	list = distinct(slices.Clone(list))
	if len(list) > 0 && (w.refused(field) || !valid(route(list))) {
		w.dropped = true
		return nil
	}
	return list
}

func (w *widener) vars(vars *structpb.ListValue) *structpb.ListValue {
	kept := &structpb.ListValue{}
	// A list that begins with a word is one expression, and cannot lose a part.
	if items := vars.GetValues(); len(items) > 0 && items[0].GetListValue() == nil {
		if _, problems := resource.ParseVars(vars); len(problems) == 0 && !w.refused("vars") {
			return proto.CloneOf(vars)
		}
		w.dropped = true
		return nil
	}
	whole := slices.ContainsFunc(w.problems, func(p resource.Problem) bool { return p.Path == "vars" })
	for i, item := range vars.GetValues() {
		_, problems := resource.ParseVars(&structpb.ListValue{Values: []*structpb.Value{item}})
		if whole || len(problems) > 0 || w.refused("vars["+strconv.Itoa(i)+"]") {
			w.dropped = true
			continue
		}
		kept.Values = append(kept.Values, proto.CloneOf(item))
	}
	if len(kept.GetValues()) == 0 {
		return nil
	}
	return kept
}

func (w *widener) uris(prefix string, uris []string) []string {
	if len(uris) == 0 {
		uris = []string{"/*"}
	}
	out := make([]string, len(uris))
	for i, uri := range uris {
		if uri != "*" && !strings.HasPrefix(uri, "/") {
			uri, w.moved = "/"+uri, true
		}
		if out[i] = strings.TrimRight(prefix, "/") + uri; !strings.HasPrefix(out[i], "/") {
			out[i] = "/" + out[i]
		}
		if !valid(&musterv1.Route{Uris: out[i : i+1]}) {
			out[i], w.moved = covering(out[i]), true
		}
	}
	return distinct(out)
}

// covering returns the longest valid prefix URI for a path that is text up to its first unusual character.
func covering(path string) string {
	if at := strings.IndexFunc(path, func(r rune) bool { return r != '/' && !plain(r) }); at >= 0 {
		path = path[:at]
	}
	for strings.HasPrefix(path, "/") && len(path) > 1 {
		if valid(&musterv1.Route{Uris: []string{path + "*"}}) {
			return path + "*"
		}
		path = path[:strings.LastIndexByte(path[:len(path)-1], '/')+1]
	}
	return "/*"
}

// hosts returns valid hosts, and whether one could only be widened to all hosts.
func (w *widener) hosts(hosts []string) (out []string, anyHost bool) {
	for _, host := range hosts {
		if !valid(&musterv1.Route{Hosts: []string{host}}) {
			host, w.moved = coveringHost(host), true
		}
		if host == "" || (host == "*" && w.refused("hosts")) { // older groups lack *
			anyHost = true
			continue
		}
		out = append(out, strings.TrimSuffix(strings.ToLower(host), "."))
	}
	return distinct(out), anyHost
}

// coveringHost returns the name in a URL or an address with a port, else the wildcard for the longest
// valid domain, else "".
func coveringHost(host string) string {
	if _, rest, isURL := strings.Cut(host, "://"); isURL {
		host = rest
	}
	host, _, _ = strings.Cut(strings.TrimSpace(host), "/")
	if at := strings.LastIndexByte(host, ':'); at >= 0 && strings.Trim(host[at+1:], "0123456789") == "" {
		host = host[:at]
	}
	for candidate, more := host, true; more; candidate = "*." + host {
		if valid(&musterv1.Route{Hosts: []string{candidate}}) {
			return candidate
		}
		_, host, more = strings.Cut(host, ".")
	}
	return ""
}

func plain(r rune) bool {
	return (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9') || strings.ContainsRune("-_.~", r)
}

// distinct removes repetitions in place, and keeps the order.
func distinct(list []string) []string {
	seen := make(map[string]bool, len(list))
	return slices.DeleteFunc(list, func(s string) bool {
		again := seen[s]
		seen[s] = true
		return again
	})
}

// Prefix returns a URI that covers all paths whose start a regular expression matches, with case. The
// expression may use any syntax of PCRE, and need not be valid.
func Prefix(regex string) string {
	if hasAlternatives(regex) {
		return "/*"
	}
	regex = strings.TrimPrefix(regex, "^")
	var text []byte
	for i := 0; i < len(regex); i++ {
		c := regex[i]
		if c == '\\' && i+1 < len(regex) && strings.IndexByte("/.-_~", regex[i+1]) >= 0 {
			i++
			c = regex[i]
		} else if c == '.' || (c != '/' && !plain(rune(c))) {
			if len(text) > 0 && strings.IndexByte("?*{", c) >= 0 { // the last character is optional
				text = text[:len(text)-1]
			}
			break
		}
		text = append(text, c)
	}
	return covering(string(text))
}

// hasAlternatives reports whether a regular expression has a | outside all groups.
func hasAlternatives(regex string) bool {
	depth, class := 0, false
	for i := 0; i < len(regex); i++ {
		switch c := regex[i]; {
		case c == '\\':
			i++
		case class:
			class = c != ']'
		case c == '[':
			class = true
		case c == '(':
			depth++
		case c == ')':
			depth--
		case c == '|' && depth <= 0:
			return true
		}
	}
	return false
}
