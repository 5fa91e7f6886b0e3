package convert

import (
	"cmp"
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
	// kong translates the plugins of decK's extensions.
	kong        *kong
	kongPlugins kongPlugins
	service     *musterv1.Service
	// base precedes every path that has no servers of its own.
	base       string
	operations []*operation
	// referenced are the plugins that are defined in components.
	referenced []*value
}

// operation is a route whose priority is not known yet.
type operation struct {
	ordered
	route *musterv1.Route
	from  *value
}

func readOpenAPI(c *converter, documents []*value) {
	k := newKong(c, nil)
	k.authenticates = true // consumers come from other files
	var read []*openAPI
	var all []*ordered
	for _, d := range documents {
		o := &openAPI{converter: c, value: d, kong: k}
		o.document()
		for _, op := range o.operations {
			all = append(all, &op.ordered)
		}
		read = append(read, o)
	}
	keepOrder(all)
	for _, o := range read {
		o.write()
	}
}

func (o *openAPI) document() {
	name := cmp.Or(o.get("x-adc-name").text(), o.get("x-kong-name").text(), o.get("info", "title").text(), "api")
	o.service = &musterv1.Service{Name: name, Labels: labels(o.get("x-adc-labels")), Plugins: plugins{}}
	o.service.Upstream, o.base = o.upstream(o.value)
	if o.service.GetUpstream() == nil {
		o.left(cmp.Or(o.get("servers"), o.value), "specifies no server: requests get 503", "add the nodes to the service's `upstream`")
		o.service.Upstream = &musterv1.Upstream{}
	}
	o.defaults(musterv1.Kind_KIND_UPSTREAM, o.service.GetUpstream(), o.extension(o.value, "upstream-defaults", "upstream"))
	o.addPlugins(o.service.GetPlugins(), resource.WhereService, o.value)
	o.guardedDefaults(musterv1.Kind_KIND_SERVICE, o.service, o.service.GetPlugins(), o.get("x-adc-service-defaults"))
	o.kongPlugins = o.readKongPlugins(o.value)
	if files := o.kongFiles; files != nil { // decK merges the document with them
		o.kongPlugins = files.global.with(o.kongPlugins)
		files.closeIfInDoubt(o.service, o.value)
	}
	o.get("x-adc-route-defaults") // each route reads it
	if schemes := o.securitySchemes(); len(schemes.fields()) > 0 {
		o.left(schemes, "is left to the API: the gateway does not enforce it", "add key-auth or another plugin to the service")
	}
	for _, path := range o.get("paths").members() {
		switch {
		case strings.HasPrefix(path.name, "/"):
			if path.repeats() {
				o.close(o.service.GetPlugins(), resource.WhereService, "of this path", "the path is repeated", path.value)
			}
			o.path(path)
		case !strings.HasPrefix(path.name, "x-") || gatewayExtension.MatchString(path.name):
			o.left(path.value, "is skipped: a path must begin with /", "")
			fallthrough
		default:
			path.plain()
		}
	}
	o.reportUnread(o.referenced)
	o.settle(o.service.GetPlugins(), resource.WhereService, o.value, documentFields)
}

func (o *openAPI) securitySchemes() *value {
	return cmp.Or(o.get("components", "securitySchemes"), o.get("securityDefinitions"))
}

var openAPIMethods = []string{"get", "put", "post", "delete", "options", "head", "patch", "trace"}

// resolve returns an object and those that it refers to, the last first. It also returns a reference
// that cannot be followed.
func (o *openAPI) resolve(item *value) (items []*value, broken *value) {
	unescape := strings.NewReplacer("~1", "/", "~0", "~")
	for items = []*value{item}; item.has("$ref"); items = slices.Insert(items, 0, item) {
		ref := item.get("$ref")
		pointer, inside := strings.CutPrefix(ref.text(), "#/")
		pointer, _ = url.PathUnescape(pointer)
		item = o.value
		for name := range strings.SplitSeq(pointer, "/") {
			item = item.get(unescape.Replace(name))
		}
		if !inside || item == nil || slices.Contains(items, item) {
			return items, ref
		}
	}
	return items, nil
}

const (
	notFollowed = "the reference cannot be followed; bundle the files into one document first"
	// anyMethod is AWS's operation for all methods.
	anyMethod = "x-amazon-apigateway-any-method"
)

func (o *openAPI) path(path member) {
	items, broken := o.resolve(path.value)
	found := len(o.operations)
	for _, method := range openAPIMethods {
		var from *value
		for _, item := range items {
			from = cmp.Or(item.get(method), from)
		}
		if from != nil {
			name := cmp.Or(from.get("x-adc-name").text(), from.get("x-kong-name").text(), from.get("operationId").text(), strings.ToUpper(method)+" "+path.name)
			r := &musterv1.Route{Name: name, Desc: from.get("summary").text(), Labels: labels(from.get("x-adc-labels")), Methods: []string{strings.ToUpper(method)}}
			if o.operation(r, path.name, append(slices.Clip(items), from)); from.has("$ref") {
				o.closeRoute(r, notFollowed, from.get("$ref"))
			}
		}
	}
	other := otherOperation(items)
	if broken != nil || other != nil || slices.ContainsFunc(items, func(item *value) bool { return item.has(anyMethod) }) {
		r := &musterv1.Route{Name: path.name}
		if o.operation(r, path.name, items); broken != nil { // the extension closes it too
			o.closeRoute(r, notFollowed, broken)
		} else if other != nil {
			o.closeRoute(r, "this may be an operation, but only "+strings.Join(openAPIMethods, ", ")+" are converted", other)
		}
	} else if len(o.operations) == found {
		for _, item := range items {
			o.settle(plugins{}, resource.WhereGlobalRule, item, pathFields)
		}
	}
}

// otherOperation returns an object in path items that is neither a known field nor an extension, such as GET
// or OpenAPI 3.2's query. A wider path would take its requests.
func otherOperation(items []*value) *value {
	for _, item := range items {
		for _, m := range item.fields() {
			if m.fields() != nil && !strings.HasPrefix(m.name, "x-") && !slices.Contains(openAPIMethods, m.name) && !slices.Contains(pathFields, m.name) {
				return m.value
			}
		}
	}
	return nil
}

// operation completes a route from its path items and its operation, of which the later ones take precedence.
func (o *openAPI) operation(r *musterv1.Route, path string, sources []*value) {
	from, base, kongPlugins := sources[len(sources)-1], o.base, o.kongPlugins
	var further *value
	r.Plugins = plugins{}
	for _, source := range sources {
		o.uses(from, source)
		if up, own := o.upstream(source); source.has("servers") && !source.get("servers").empty() {
			r.Upstream, base = cmp.Or(up, r.GetUpstream()), own
		}
		if given := o.extension(source, "upstream-defaults", "upstream"); given != nil {
			if r.Upstream == nil {
				r.Upstream = proto.CloneOf(o.service.GetUpstream())
			}
			o.defaults(musterv1.Kind_KIND_UPSTREAM, r.Upstream, given)
		}
		o.addPlugins(r.GetPlugins(), resource.WhereRoute, source)
		further, kongPlugins = cmp.Or(source.get("x-adc-route-uris"), further), kongPlugins.with(o.readKongPlugins(source))
	}
	op := &operation{route: r, from: from, ordered: ordered{methods: r.GetMethods(), rank: specificity(base + path), regex: pathRegex(base + path)}}
	uri, condition := o.uri(base + path)
	op.uri, r.Uris = uri, append([]string{uri}, further.texts()...)
	if condition != "" {
		r.Vars = listOf([]any{[]any{"uri", "~~", condition}})
	}
	for _, source := range append([]*value{o.value}, sources...) {
		o.guardedDefaults(musterv1.Kind_KIND_ROUTE, r, r.GetPlugins(), source.get("x-adc-route-defaults"))
	}
	o.addKongPlugins(r, from, kongPlugins)
	o.enforcedSchemes(r.GetPlugins(), cmp.Or(from.get("security"), o.get("security")))
	for _, source := range sources {
		fields := pathFields
		if source == from && len(op.methods) > 0 {
			fields = operationFields
		}
		o.settle(r.GetPlugins(), resource.WhereRoute, source, fields)
	}
	o.operations = append(o.operations, op)
}

// write writes the service and, once they are ordered, its operations.
func (o *openAPI) write() {
	if len(o.service.GetPlugins()) == 0 {
		o.service.Plugins = nil
	}
	o.converter.service(o.service, o.value)
	for _, op := range o.operations {
		r := op.route
		if r.Priority == nil && op.priority > 0 {
			r.Priority = proto.Int32(op.priority)
		}
		if r.GetVars() != nil { // which has the path, so that further URIs match no more
			r.Uris = distinct(append(r.Uris, op.uris...))
		}
		if len(r.GetPlugins()) == 0 {
			r.Plugins = nil
		}
		if cmp.Or(r.GetUpstream(), o.service.GetUpstream()).GetPassHost() == "node" { // that of a server
			keepRewrittenHost(o.service, r)
		}
		o.route(o.service, r, op.from)
	}
}

// specificity ranks a path segment by segment from the left: text, then text with a parameter, then a
// parameter alone.
func specificity(path string) string {
	var rank []byte
	for segment := range strings.SplitSeq(path, "/") {
		switch template.FindString(segment) {
		case "":
			rank = append(rank, '2')
		case segment:
			rank = append(rank, '0')
		default:
			rank = append(rank, '1')
		}
	}
	return string(rank)
}

// pathRegex matches the paths of a template.
func pathRegex(path string) string {
	texts := template.Split(path, -1)
	for i, text := range texts {
		texts[i] = regexp.QuoteMeta(text)
	}
	return strings.Join(texts, "[^/]+") + "$"
}

// template matches a parameter of a path.
var template = regexp.MustCompile(`\{([^{}]*)\}`)

// uri returns the URI for a path with parameters, and a condition where it alone would take
// more.
func (o *openAPI) uri(path string) (uri, condition string) {
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		found := template.FindStringSubmatch(segment)
		if found == nil && isText(segment) {
			continue
		}
		if found == nil || found[0] != segment { // `{id}.json`
			return uriOf("^" + pathRegex(path))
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
		s.ignore("description", "name")
		for _, variable := range s.get("variables").members() {
			address = strings.ReplaceAll(address, "{"+variable.name+"}", variable.get("default").text())
			variable.ignore("enum", "description")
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
		if weight := defaults.get("weight"); weight != nil {
			one.Nodes[0].Weight = proto.Int32(int32(weight.number(1)))
		}
		if priority := defaults.get("priority"); priority != nil {
			one.Nodes[0].Priority = proto.Int32(int32(priority.number(0)))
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
		o.left(from, "is skipped: it is not a valid URL, or has a variable without a default", "")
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
