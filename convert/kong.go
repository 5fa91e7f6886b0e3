package convert

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// isKong recognises the declarative files of Kong and decK.
func isKong(d *value) bool { return d.has("_format_version") || d.has("_workspace") || d.has("_info") }

// kongSections are the top-level fields that are converted, or that restrict no access by themselves.
var kongSections = strings.Fields(`services routes upstreams consumers consumer_groups plugins filter_chains acls certificates snis
	keyauth_credentials basicauth_credentials jwt_secrets hmacauth_credentials
	ca_certificates cloned_plugins custom_entities custom_plugins degraphql_routes key_sets keys keyauth_enc_credentials licenses
	mtls_auth_credentials oauth2_credentials oauth2_tokens parameters partials rbac_role_endpoints rbac_roles targets vaults workspaces`)

// continuesKong recognises a further file of a Kong configuration: decK needs the version in one only.
func continuesKong(d *value) bool {
	foreign := func(v *value) bool {
		return v.fields() == nil || v.has("upstream") && !v.has("target") || v.has("uri") || v.has("uris") || v.has("nodes") || v.has("credentials")
	}
	found := d.has("_plugin_configs")
	for _, m := range d.fields() {
		if items, _ := m.data.([]*value); len(items) > 0 && slices.Contains(kongSections, m.name) {
			if slices.ContainsFunc(items, foreign) {
				return false
			}
			found = true
		}
	}
	return found
}

// kong is a configuration of Kong: what its files hold together.
type kong struct {
	*converter
	table     map[string]*kongRow
	documents []*value
	files     map[string]kongFile
	upstreams map[string]*value
	// targets are those of the top-level section, by upstream.
	targets   map[*value][]*value
	services  []*kongService
	consumers []*kongConsumer
	// groups are Kong's consumer groups.
	groups []*kongConsumer
	// whole has a fault if access control may be lost in an unknown place. That closes all services.
	whole kongObject
	// global are the plugins of all requests; scoped has all others by name.
	global kongPlugins
	scoped map[string][]*kongPlugin
	// clientCertificates are the ids of those that services present to their upstreams.
	clientCertificates map[string]bool
	// pluginConfigs are decK's shared configurations, by name.
	pluginConfigs map[string]*value

	servicesByName                kongNames[*kongService]
	routesByName                  kongNames[*kongRoute]
	consumersByName, groupsByName kongNames[*kongConsumer]
	// classes lists the ids of the consumer groups whose members are in an ACL group.
	classes map[string][]string
	// authenticates is set if any plugin finds consumers, base64Secrets if all jwt plugins decode their secrets.
	authenticates, base64Secrets bool
	// showsGroups is set if any acl sends X-Consumer-Groups.
	showsGroups bool
	// collector is the metadata of opentelemetry, once it is written.
	collector *structpb.Struct
}

// kongFile is what a file says about all its objects.
type kongFile struct {
	// old is a format before 3.0, in which no `~` marks a regular expression.
	old bool
	// hashed is set if passwords are hashes.
	hashed   bool
	defaults *value
}

// kongObject is what services, routes and consumers have in common.
type kongObject struct {
	*value
	name    string
	plugins kongPlugins
	// fault is the first part because of which the object must admit nobody.
	fault  *value
	reason string
}

func (o *kongObject) refuse(fault *value, reason string) {
	if o.fault == nil {
		o.fault, o.reason = fault, reason
	}
}

// refuseUnread refuses an object with a field that was not understood, since that may restrict access.
// The fields in except are read later, or are known not to.
func (o *kongObject) refuseUnread(except ...string) {
	for _, m := range o.fields() {
		if m.repeats() {
			o.refuse(m.value, "this field is repeated")
		} else if !slices.Contains(except, m.name) {
			m.unread(func(v *value) { o.refuse(v, notUnderstood(v)) })
		}
	}
}

func notUnderstood(v *value) string {
	if v.invalid() {
		return "the value must be " + v.expected
	}
	return "this field is not supported"
}

type kongService struct {
	kongObject
	routes   []*kongRoute
	upstream *musterv1.Upstream
	// base is the path that precedes those of requests.
	base string
	// passHost and hostHeader are the upstream's for routes that do not preserve the host.
	passHost, hostHeader string
	cookie               kongCookie
	// skipped services take no HTTP requests in Kong. implied ones stand for a route's missing service.
	skipped, implied bool
}

// kongNames finds objects by their ids and names. A name that several have finds nothing.
type kongNames[T comparable] map[string]T

func (n kongNames[T]) add(v *value, object T) {
	var none T
	for _, field := range []string{"id", "name", "username"} {
		name := v.get(field).text()
		if other, taken := n[name]; taken && other != object {
			n[name] = none
		} else if name != "" {
			n[name] = object
		}
	}
	if id := v.get("custom_id").text(); id != "" {
		n[customID+id] = object
	}
}

// customID keeps the custom ids of consumers apart from usernames.
const customID = "\x00"

// find takes an id or a name, by itself or in an object.
func (n kongNames[T]) find(reference *value) T {
	name := cmp.Or(reference.text(), reference.get("id").text(), reference.get("name").text(), reference.get("username").text())
	if object, known := n[name]; known {
		reference.ignore("custom_id")
		return object
	}
	return n[customID+cmp.Or(reference.get("custom_id").text(), name)]
}

func newKong(c *converter, documents []*value) *kong {
	return &kong{
		converter: c, table: kongTable(), documents: documents, files: map[string]kongFile{}, upstreams: map[string]*value{}, targets: map[*value][]*value{},
		global: kongPlugins{}, scoped: map[string][]*kongPlugin{}, pluginConfigs: map[string]*value{}, clientCertificates: map[string]bool{},
		servicesByName: kongNames[*kongService]{}, routesByName: kongNames[*kongRoute]{},
		consumersByName: kongNames[*kongConsumer]{}, groupsByName: kongNames[*kongConsumer]{}, classes: map[string][]string{},
	}
}

func readKong(c *converter, documents []*value) {
	k := newKong(c, documents)
	c.kongFiles = k
	for _, d := range documents {
		k.substituteVariables(d)
	}
	k.readFiles()
	for _, d := range documents {
		d.ignore("_workspace", "_comment", "_konnect", "_ignore", "vaults", "licenses", "rbac_roles", "rbac_role_endpoints")
		d.get("_info").ignore("select_tags", "default_lookup_tags")
		for _, m := range d.fields() {
			if m.repeats() {
				k.whole.refuse(m.value, "this section is repeated")
			} else if !slices.Contains(kongSections, m.name) && !m.empty() && !strings.HasPrefix(m.name, "_") && !strings.HasPrefix(m.name, "x-") {
				k.whole.refuse(m.value, "this section is not supported")
			}
		}
		for _, m := range d.get("_plugin_configs").fields() {
			k.pluginConfigs[m.name] = m.value
		}
	}
	k.readUpstreams()
	for _, v := range k.all("services") {
		k.readService(v)
	}
	for _, v := range k.all("routes") {
		k.readRoute(k.serviceOf(v), v)
	}
	for _, upstream := range k.all("upstreams") {
		if k.users[upstream] == nil {
			k.left(upstream, "is skipped: no converted service uses it", "")
			upstream.plain()
		}
	}
	k.settleDefaults()
	k.readConsumers()
	k.readPlugins()
	for _, s := range k.services {
		if s.fault != nil && !s.fault.read && (len(s.routes) == 0 || s.fault.path == below(s.path, "routes")) {
			k.whole.refuse(s.fault, s.reason+", and may hold routes")
		}
	}
	k.orderRoutes()
	k.classify()
	k.certificates()
	k.writeGlobal()
	for _, service := range k.services {
		k.writeService(service)
	}
	k.writeConsumers()
}

// readFiles reads what the files say about their objects. As decK merges its files, one without a version
// or defaults has those of the others.
func (k *kong) readFiles() {
	var version, defaults, workspace *value
	for _, d := range k.documents {
		own := cmp.Or(d.get("_workspace"), d.get("_konnect", "control_plane_name"), d.get("_konnect", "runtime_group_name"))
		if workspace = cmp.Or(workspace, own); own != nil && own.text() != workspace.text() {
			k.whole.refuse(own, "another file is for "+workspace.text()+", whose consumers and global plugins must stay apart")
		}
		version, defaults = cmp.Or(version, d.get("_format_version")), cmp.Or(defaults, d.get("_info", "defaults"))
	}
	for _, d := range k.documents {
		file, own := k.files[d.file], cmp.Or(d.get("_format_version"), version).text()
		file.old, file.hashed = file.old || own != "" && own[0] < '3', file.hashed || !d.get("_transform").is(true)
		file.defaults = cmp.Or(d.get("_info", "defaults"), file.defaults, defaults)
		k.files[d.file] = file
	}
}

// kongDefaults are the fields of _info.defaults that are applied or mean nothing here, by kind.
var kongDefaults = map[string]string{
	"route": `methods hosts headers snis paths protocols regex_priority strip_path path_handling preserve_host https_redirect_status_code
		request_buffering response_buffering`,
	"service": "protocol host port path retries connect_timeout write_timeout read_timeout tls_verify",
	"target":  "weight",
	"upstream": `algorithm host_header hash_on hash_on_header hash_on_cookie hash_on_query_arg hash_fallback slots use_srv_name
		hash_on_cookie_path sticky_sessions_cookie sticky_sessions_cookie_path`,
}

// settleDefaults accounts for the defaults that no object has used. An unknown one may restrict any route.
func (k *kong) settleDefaults() {
	for _, d := range k.documents {
		defaults := d.get("_info", "defaults")
		for kind, names := range kongDefaults {
			defaults.get(kind).ignore(strings.Fields(names)...)
		}
		if checks := defaults.get("upstream").peek("healthchecks"); checks != nil && !checks.read {
			checks.plain()
			if active := checks.get("active"); active.get("healthy", "interval").number(0)+active.get("unhealthy", "interval").number(0) > 0 {
				k.left(checks, "applies only to upstreams that have no healthchecks of their own", "")
			}
		}
		if enabled := defaults.get("service").peek("enabled"); enabled.content() == true { // as without it
			enabled.plain()
		}
		for _, kind := range []string{"service", "route"} {
			defaults.get(kind).unread(func(v *value) {
				if v != v.parent.peek("tags") {
					k.whole.refuse(v, notUnderstood(v))
				}
			})
		}
	}
}

// all returns the objects of a section in all files.
func (k *kong) all(section string) []*value {
	var all []*value
	for _, d := range k.documents {
		all = append(all, d.get(section).items()...)
	}
	return all
}

// field returns an object's field, else the default that its file has for it.
func (k *kong) field(v *value, kind, name string) *value {
	fallback := k.files[v.file].defaults.get(kind, name)
	if v.has(name) {
		fallback.plain()
		return v.get(name)
	}
	return fallback
}

// safeguard reads a boolean that is true by default since Kong 3.14, and was false before.
func (k *kong) safeguard(v *value) bool { return v.is(!k.oldKong) }

func (k *kong) readService(v *value) {
	s := &kongService{kongObject: kongObject{value: v, plugins: kongPlugins{}}}
	s.name = cmp.Or(v.get("name").text(), v.get("id").text(), v.get("host").text(), v.get("url").text())
	k.services = append(k.services, s)
	k.servicesByName.add(v, s)
	v.ignore("id", "created_at", "updated_at", "ws_id", "_comment", "_ignore")
	v.get("tags").texts()
	if s.skipped = !v.get("enabled").is(true); s.skipped {
		k.left(v, "is skipped: it is not enabled", "")
	} else {
		k.upstream(s)
	}
	for _, r := range v.get("routes").items() {
		k.readRoute(s, r)
	}
	for _, name := range []string{"url", "host", "path"} {
		k.references(v.peek(name), func(*value) {})
	}
	s.refuseUnread("routes", "plugins", "ca_certificates", "tls_verify_depth", "tls_sans")
}

// serviceOf returns the service of a route that stands beside the services. Without one Kong responds
// with 503, unless a plugin responds.
func (k *kong) serviceOf(route *value) *kongService {
	reference := route.get("service")
	if s := k.servicesByName.find(reference); s != nil {
		return s
	}
	s := &kongService{kongObject: kongObject{value: route, plugins: kongPlugins{}}, upstream: &musterv1.Upstream{}, implied: true}
	if reference != nil {
		s.refuse(reference, "the files do not have exactly one such service; pass all files to muster convert at once")
	}
	k.services = append(k.services, s)
	return s
}

// orderRoutes works out what keeps Kong's precedence among the routes.
func (k *kong) orderRoutes() {
	var all []*ordered
	for _, s := range k.services {
		for _, r := range s.routes {
			for _, p := range r.paths {
				if !s.skipped {
					all = append(all, &p.ordered)
				}
			}
		}
	}
	keepOrder(all)
}

// labels makes labels of Kong's tags: `team:a` and `team=a` have a name and a value.
func labels(tags *value) map[string]string {
	out := map[string]string{}
	for _, tag := range tags.texts() {
		name, text := tag, "true"
		if at := strings.IndexAny(tag, ":="); at > 0 {
			name, text = tag[:at], tag[at+1:]
		}
		out[name] = text
	}
	if len(out) == 0 {
		return nil
	}
	return out
}

func (k *kong) writeService(s *kongService) {
	routes := slices.DeleteFunc(slices.Clone(s.routes), func(r *kongRoute) bool { return r.paths == nil })
	if s.skipped || s.implied && len(routes) == 0 {
		for _, r := range s.routes {
			r.plain()
		}
		s.plain()
		return
	}
	service := &musterv1.Service{Name: s.name, Labels: labels(s.get("tags")), Plugins: plugins{}, EnableWebsocket: proto.Bool(true), Upstream: s.upstream}
	if s.implied {
		service.Name = routes[0].name
	}
	keeping := 0
	for _, r := range routes {
		if r.keepsHost {
			keeping++
		}
	}
	keepsHost := keeping > len(routes)/2
	if s.passHost, s.hostHeader = s.upstream.GetPassHost(), s.upstream.GetUpstreamHost(); keepsHost {
		passClientHost(service.GetUpstream())
	}
	if keeping > 0 && s.upstream.GetTls().GetVerify() && resource.HasServerName(&musterv1.Upstream{Nodes: s.upstream.GetNodes()}) {
		k.left(s.value, "requires the names of its nodes in their certificates, while Kong requires the client's Host for preserve_host",
			"if the certificates have other names, list them in `tls.subject_alt_names`")
	}
	k.service(service, s.value)
	if s.cookie.from != nil {
		config := map[string]any{}
		if cmp.Or(s.cookie.path, "/") != "/" {
			config["path"] = s.cookie.path
		}
		k.add(service.GetPlugins(), resource.WhereService, "affinity-cookie", config, s.cookie.from)
	}
	own := s.handDownAuthentication()
	k.placeOwn(service.GetPlugins(), resource.WhereService, s.value, own, own)
	if s.fault != nil {
		k.setClosed(service.GetPlugins(), "the service was not converted", s.fault)
		k.left(s.fault, "the routes of its service respond with 503: "+s.reason, "correct the service, then remove `mocking`")
	}
	k.closeIfInDoubt(service, s.value)
	for _, r := range routes {
		k.writeRoute(service, r, keepsHost)
	}
	if len(service.GetPlugins()) == 0 {
		service.Plugins = nil
	}
}

// closeIfInDoubt closes a service if access control may be lost in an unknown place.
func (k *kong) closeIfInDoubt(service *musterv1.Service, from *value) {
	if fault := k.whole.fault; fault != nil {
		k.setClosed(service.GetPlugins(), "the service was not converted", fault)
		k.uses(from, fault)
		k.left(fault, "all routes respond with 503, since any may have lost its access control: "+k.whole.reason, "correct or remove it, and convert again")
	}
}
