package convert

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The fields that only describe an API, or that are read elsewhere.
var (
	documentFields = strings.Fields(`openapi swagger info jsonSchemaDialect $self servers host basePath schemes consumes produces webhooks
		components definitions parameters responses securityDefinitions security tags externalDocs`)
	pathFields      = strings.Fields("$ref summary description servers parameters")
	operationFields = strings.Fields(`$ref tags summary description externalDocs operationId parameters requestBody responses callbacks
		deprecated security servers consumes produces schemes`)
)

var (
	// gatewayExtension matches the extensions that configure a gateway.
	gatewayExtension = regexp.MustCompile(`^x-(adc|amazon-apigateway|apisix|google|ibm|kong|krakend|kusk|tyk|wso2|zuplo)(-|$)|^x-(auth-type|scopes?)$`)
	// openExtension matches those among them that keep nobody out.
	openExtension = regexp.MustCompile(`^x-(adc-(name|labels)|kong-(name|tags|upstream-defaults)|google-(backend|endpoints|api-name)|wso2-(basePath|cors|(production|sandbox)-endpoints)|` +
		`amazon-apigateway-(integrations?|cors|documentation|binary-media-types|gateway-responses|importexport-version|minimum-compression-size|tag-value))$`)
	// guardWords matches the other extensions that may be about access.
	guardWords = regexp.MustCompile(`(?i)auth([^o]|oriz|$)|security|middleware|plugin|polic|permission|role|(allow|white|deny|black|block)-?list|jwt|oidc`)
)

// openKongDefaults are the fields of decK's defaults for services and routes that keep nobody out.
var openKongDefaults = strings.Fields(`retries connect_timeout write_timeout read_timeout tags preserve_host strip_path path_handling
	request_buffering response_buffering`)

// settle accounts for the fields of a document, path or operation that were not converted. Unknown
// extensions of gateways close the object. Those of documentation tools pass.
func (o *openAPI) settle(to plugins, where resource.Where, v *value, described []string) {
	for _, m := range v.fields() {
		switch {
		case m.repeats() && (m.name == "paths" || slices.Contains(openAPIMethods, m.name) || gatewayExtension.MatchString(m.name)):
			o.close(to, where, "in "+m.name, "the key is repeated", m.value)
		case m.name == "paths" && v == o.value, slices.Contains(openAPIMethods, m.name) && slices.Equal(described, pathFields), m.empty() && !gatewayExtension.MatchString(m.name):
			continue
		case m.name == "servers", convertedExtension.MatchString(m.name) && m.read && (m.name != "x-adc-service-defaults" || v == o.value):
			continue
		case slices.Contains(described, m.name):
		case openExtension.MatchString(m.name), isOpenKongDefaults(m), !strings.HasPrefix(m.name, "x-") && !guardWords.MatchString(m.name):
			o.left(m.value, "was not converted", "")
		case gatewayExtension.MatchString(m.name), guardWords.MatchString(m.name) && !strings.HasPrefix(m.name, "x-"):
			o.close(to, where, m.name, "it is not supported", m.value)
		case guardWords.MatchString(m.name):
			o.left(m.value, "is left to the API: the gateway does not enforce it", "")
		}
		m.plain()
	}
}

// convertedExtension matches the extensions that have a reader, in some places.
var convertedExtension = regexp.MustCompile(`^x-(adc-(name|labels|plugins|plugin-.+|route-uris|(upstream|service|route)-defaults)|apisix-(plugins|upstream)|kong-(name|plugin-.+))$`)

func isOpenKongDefaults(m member) bool {
	return (m.name == "x-kong-service-defaults" || m.name == "x-kong-route-defaults") &&
		!slices.ContainsFunc(m.fields(), func(field member) bool { return !slices.Contains(openKongDefaults, field.name) })
}

// enforcedSchemes closes a route that requires a security scheme which another gateway enforces.
func (o *openAPI) enforcedSchemes(to plugins, security *value) {
	for _, requirement := range security.items() {
		for _, required := range requirement.fields() {
			all, broken := o.resolve(o.securitySchemes())
			schemes, alsoBroken := o.resolve(all[0].peek(required.name))
			if broken = cmp.Or(broken, alsoBroken); broken != nil {
				o.close(to, resource.WhereRoute, required.name, notFollowed, broken)
			}
			for _, m := range schemes[0].fields() {
				if gatewayExtension.MatchString(m.name) {
					o.close(to, resource.WhereRoute, m.name, "it is not supported", m.value)
				}
			}
		}
	}
}

// extension returns an extension of adc, or that of APISIX's dashboard.
func (o *openAPI) extension(of *value, adc, dashboard string) *value {
	return cmp.Or(of.get("x-adc-"+adc), of.get("x-apisix-"+dashboard))
}

// defaults sets the fields of an object that an extension holds in API7's shape, and reports whether it
// could set all.
func (o *openAPI) defaults(kind musterv1.Kind, object proto.Message, given *value) (whole bool) {
	if given == nil {
		return true
	}
	whole = given.fields() != nil || given.empty()
	text, _ := json.Marshal(given.object()) // of maps, lists and scalars
	r, _, problems := resource.DecodeObject(kind, text)
	for _, p := range problems {
		if p.Code != resource.CodeRequired {
			o.left(given, p.Path+" is skipped: "+p.Message, p.Hint)
			whole = false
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
	return whole
}

// guardedDefaults is defaults for a service or route with its plugins. It closes the object if a field
// is lost, and does not reopen it.
func (o *openAPI) guardedDefaults(kind musterv1.Kind, object proto.Message, to plugins, given *value) {
	wasClosed, response := closed.Is(to), to[closed.Plugin]
	where := map[musterv1.Kind]resource.Where{musterv1.Kind_KIND_SERVICE: resource.WhereService, musterv1.Kind_KIND_ROUTE: resource.WhereRoute}[kind]
	if !o.defaults(kind, object, given) {
		o.close(to, where, "x-adc-"+where.String()+"-defaults", "a field was not converted", given)
	} else if wasClosed {
		to[closed.Plugin] = response
	}
}

// addPlugins adds the plugins in the extensions of adc and APISIX.
func (o *openAPI) addPlugins(to plugins, where resource.Where, of *value) {
	all := map[string]*value{}
	for _, name := range []string{"x-apisix-plugins", "x-adc-plugins"} {
		list := of.get(name)
		if list != nil && list.fields() == nil && !list.empty() {
			o.close(to, where, name, "it must be an object", list)
		}
		for _, m := range list.members() {
			all[m.name] = m.value
		}
	}
	for _, m := range of.fields() {
		if name, found := strings.CutPrefix(m.name, "x-adc-plugin-"); found {
			all[name] = m.value
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		o.add(to, where, name, all[name].object(), all[name])
	}
}

// addKongPlugins gives a route the plugins of Kong. One that the other extensions configure differently for the
// route or its service would replace that, so the route is closed if either may restrict access.
func (o *openAPI) addKongPlugins(r *musterv1.Route, from *value, all kongPlugins) {
	added := &musterv1.Route{Plugins: plugins{}}
	o.kong.placeOwn(added.GetPlugins(), resource.WhereRoute, from, all, all)
	o.kong.rewriteRequests(added, from, all, &requestChanges{})
	for _, name := range slices.Sorted(maps.Keys(added.GetPlugins())) {
		const reason = "a plugin of Kong and an extension of the document both configure it"
		switch own, config := cmp.Or(r.GetPlugins()[name], o.service.GetPlugins()[name]), added.GetPlugins()[name]; {
		case own == nil, proto.Equal(own, config), closed.Is(plugins{name: config}):
			r.Plugins[name] = config
		case closed.Is(plugins{name: own}): // it stays closed
		case IsGuard(name) || name == "proxy-rewrite":
			o.close(r.GetPlugins(), resource.WhereRoute, name, reason, from)
		default:
			o.left(from, "does not get the "+name+" of Kong: "+reason, "")
		}
	}
}

// readKongPlugins returns the plugins in decK's extensions.
func (o *openAPI) readKongPlugins(of *value) kongPlugins {
	all := kongPlugins{}
	for _, m := range of.fields() {
		name, found := strings.CutPrefix(m.name, "x-kong-plugin-")
		if !found {
			continue
		}
		v := m.value
		if len(v.fields()) == 1 && v.has("$ref") {
			if chain, broken := o.resolve(v); broken == nil {
				v, o.referenced = chain[0], append(o.referenced, chain[0])
			} else {
				broken.expect("a reference within the document")
			}
		}
		v.get("name").text()
		if p := o.kong.readPlugin(v, name); p != nil {
			all[name] = p
			if of == o.value { // one plugin of the service in Kong, and one of each route here
				p.counter = resource.GeneratedID(o.service.GetName())
			}
		}
	}
	return all
}
