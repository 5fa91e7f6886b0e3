package convert

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// isOpenAPI recognises OpenAPI 3 and Swagger 2.
func isOpenAPI(d *value) bool { return d.has("openapi") || d.has("swagger") }

// openAPI is one document. Its `x-adc-` extensions are those of API7's adc.
type openAPI struct {
	*converter
	*value
	service *musterv1.Service
	// base stands before every path.
	base string
}

func readOpenAPI(c *converter, documents []*value) {
	for _, d := range documents {
		o := &openAPI{converter: c, value: d}
		o.document()
	}
}

func (o *openAPI) document() {
	name := cmp.Or(o.get("x-adc-name").text(), o.get("info", "title").text(), "api")
	o.service = &musterv1.Service{Name: name, Labels: labels(o.get("x-adc-labels")), Plugins: plugins{}}
	o.service.Upstream, o.base = o.upstream(o.value)
	if o.service.GetUpstream() == nil {
		o.left(cmp.Or(o.get("servers"), o.value), "specifies no server: requests get 503", "add the nodes to the service's `upstream`")
		o.service.Upstream = &musterv1.Upstream{}
	}
	o.defaults(musterv1.Kind_KIND_UPSTREAM, o.service.GetUpstream(), o.extension(o.value, "upstream-defaults", "upstream"))
	o.defaults(musterv1.Kind_KIND_SERVICE, o.service, o.get("x-adc-service-defaults"))
	o.addPlugins(o.service.GetPlugins(), resource.WhereService, o.value)
	if len(o.service.GetPlugins()) == 0 {
		o.service.Plugins = nil
	}
	o.converter.service(o.service, o.value)
	if schemes := cmp.Or(o.get("components", "securitySchemes"), o.get("securityDefinitions")); len(schemes.members()) > 0 {
		o.left(schemes, "is left to the API: the gateway allows all callers", "add key-auth or another plugin to the service")
	}
	for _, path := range o.get("paths").members() {
		if strings.HasPrefix(path.name, "/") {
			o.path(path)
		}
	}
	o.settled(o.value)
}

// settled passes over what only describes the API. What other gateways do with extensions
// of theirs is reported.
func (o *openAPI) settled(v *value) {
	members, _ := v.data.([]member)
	for _, m := range members {
		if m.name != "paths" && !slices.Contains(openAPIMethods, m.name) && !foreignExtension.MatchString(m.name) {
			m.plain()
		}
	}
}

var foreignExtension = regexp.MustCompile(`^x-(amazon-apigateway|apisix|google|kong|tyk|wso2)`)

var openAPIMethods = []string{"get", "put", "post", "delete", "options", "head", "patch", "trace"}

func (o *openAPI) path(path member) {
	item := path.value
	if ref := item.get("$ref"); ref != nil {
		name, inside := strings.CutPrefix(ref.text(), "#/")
		if item = o.get(strings.Split(name, "/")...); !inside || item == nil {
			o.left(ref, "is skipped: it is defined in another file", "bundle the files into one document first")
			return
		}
	}
	for _, method := range openAPIMethods {
		operation := item.get(method)
		if operation == nil {
			continue
		}
		r := &musterv1.Route{
			Name:    cmp.Or(operation.get("x-adc-name").text(), operation.get("operationId").text(), strings.ToUpper(method)+" "+path.name),
			Desc:    operation.get("summary").text(),
			Labels:  labels(operation.get("x-adc-labels")),
			Methods: []string{strings.ToUpper(method)}, Plugins: plugins{},
		}
		for _, from := range []*value{item, operation} {
			if up, _ := o.upstream(from); up != nil {
				r.Upstream = up
			}
			if given := o.extension(from, "upstream-defaults", "upstream"); given != nil {
				if r.Upstream == nil {
					r.Upstream = proto.CloneOf(o.service.GetUpstream())
				}
				o.defaults(musterv1.Kind_KIND_UPSTREAM, r.Upstream, given)
			}
			o.addPlugins(r.GetPlugins(), resource.WhereRoute, from)
		}
		uri, condition := o.uri(o.base + path.name)
		r.Uris = append([]string{uri}, cmp.Or(operation.get("x-adc-route-uris"), item.get("x-adc-route-uris")).texts()...)
		if condition != "" {
			r.Vars = listOf([]any{[]any{"uri", "~~", condition}})
		}
		for _, from := range []*value{o.value, item, operation} {
			o.defaults(musterv1.Kind_KIND_ROUTE, r, from.get("x-adc-route-defaults"))
		}
		if len(r.GetPlugins()) == 0 {
			r.Plugins = nil
		}
		o.route(o.service, r, operation)
		o.settled(operation)
	}
	o.settled(item)
}

// template matches a parameter of a path.
var template = regexp.MustCompile(`\{([^{}]*)\}`)

// uri returns the URI for a path with parameters, and a condition where it alone would take
// more.
func (o *openAPI) uri(path string) (uri, condition string) {
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		found := template.FindStringSubmatch(segment)
		if found == nil {
			continue
		}
		if found[0] != segment { // `{id}.json`
			var regex strings.Builder
			last := 0
			for _, at := range template.FindAllStringIndex(path, -1) {
				regex.WriteString(regexp.QuoteMeta(path[last:at[0]]) + "[^/]+")
				last = at[1]
			}
			return uriOf("^" + regex.String() + regexp.QuoteMeta(path[last:]) + "$")
		}
		segments[i] = ":" + cmp.Or(strings.Trim(notInUsernames.ReplaceAllString(found[1], "_"), "_-"), "part")
	}
	return strings.Join(segments, "/"), ""
}

// upstream returns the first server that a document, path or operation names, and the path
// in its address. The others are usually further environments.
func (o *openAPI) upstream(of *value) (*musterv1.Upstream, string) {
	servers := of.get("servers").items()
	if host := of.get("host").text(); host != "" { // Swagger 2
		scheme := "https"
		if schemes := of.get("schemes").texts(); len(schemes) > 0 && !slices.Contains(schemes, scheme) {
			scheme = schemes[0]
		}
		return o.server(of.get("host"), scheme+"://"+host+of.get("basePath").text())
	}
	if len(servers) == 0 {
		return nil, strings.TrimSuffix(of.get("basePath").text(), "/")
	}
	var up *musterv1.Upstream
	base := ""
	for i, s := range servers {
		address := s.get("url").text()
		for _, variable := range s.get("variables").members() {
			address = strings.ReplaceAll(address, "{"+variable.name+"}", variable.get("default").text())
		}
		defaults := s.get("x-adc-upstream-node-defaults")
		if i > 0 && defaults == nil {
			o.left(s, "is skipped: requests go to the first server", "add it to the upstream's `nodes` to balance requests over it too")
			s.plain()
			continue
		}
		one, path := o.server(s, address)
		if i == 0 {
			up, base = one, path
		}
		if one == nil {
			continue
		}
		for name, v := range defaults.object() {
			switch n, _ := v.(float64); name {
			case "weight":
				one.Nodes[0].Weight = proto.Int32(int32(n))
			case "priority":
				one.Nodes[0].Priority = proto.Int32(int32(n))
			}
		}
		if i > 0 && up != nil {
			up.Nodes = append(up.Nodes, one.GetNodes()...)
		}
	}
	return up, base
}

func (o *openAPI) server(from *value, address string) (*musterv1.Upstream, string) {
	u, err := url.Parse(address)
	if err != nil || strings.Contains(address, "{") {
		o.left(from, "is skipped: "+strconv.Quote(address)+" is not a valid address", "")
		return nil, ""
	}
	base := strings.TrimSuffix(u.EscapedPath(), "/")
	if u.Host == "" {
		return nil, base
	}
	port, _ := strconv.ParseInt(u.Port(), 10, 32)
	up := &musterv1.Upstream{PassHost: "node", Nodes: []*musterv1.Node{{Host: u.Hostname(), Port: int32(port)}}}
	if u.Scheme == "https" || u.Scheme == "wss" {
		up.Scheme = "https"
	}
	if port == 0 {
		up.Nodes[0].Port = map[string]int32{"": 80, "https": 443}[up.Scheme]
	}
	return up, base
}

// extension returns an extension of adc, or that of APISIX's dashboard.
func (o *openAPI) extension(of *value, adc, dashboard string) *value {
	return cmp.Or(of.get("x-adc-"+adc), of.get("x-apisix-"+dashboard))
}

// defaults sets the fields of an object that an extension holds in API7's shape.
func (o *openAPI) defaults(kind musterv1.Kind, object proto.Message, given *value) {
	if given == nil {
		return
	}
	text, _ := json.Marshal(given.object()) // of maps, lists and scalars
	r, _, problems := resource.DecodeObject(kind, text)
	for _, p := range problems {
		if p.Code != resource.CodeRequired {
			o.left(given, p.Path+" is skipped: "+p.Message, p.Hint)
		}
	}
	switch kind {
	case musterv1.Kind_KIND_UPSTREAM:
		proto.Merge(object, r.GetUpstream())
	case musterv1.Kind_KIND_SERVICE:
		proto.Merge(object, r.GetService())
	case musterv1.Kind_KIND_ROUTE:
		proto.Merge(object, r.GetRoute())
	}
}

// addPlugins adds the plugins in extensions. Those of other gateways that keep callers out
// close the routes.
func (o *openAPI) addPlugins(to plugins, where resource.Where, of *value) {
	all := map[string]*value{}
	for _, m := range o.extension(of, "plugins", "plugins").members() {
		all[m.name] = m.value
	}
	members, _ := of.data.([]member)
	for _, m := range members {
		if name, found := strings.CutPrefix(m.name, "x-adc-plugin-"); found {
			all[name] = m.value
		}
		if foreignExtension.MatchString(m.name) && !m.read && guardNote.MatchString(m.name) {
			o.close(to, where, m.name, "it is not supported", m.value)
			m.plain()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		o.add(to, where, name, all[name].object(), all[name])
	}
}
