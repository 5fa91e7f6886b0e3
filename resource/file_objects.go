package resource

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func (d *fileDecoder) service(n *node, c *cursor) {
	service := &musterv1.Service{}
	var routes, streamRoutes *node
	var routesAt, streamAt *cursor
	d.message(service.ProtoReflect(), n, c, extras{
		"routes":        later(&routes, &routesAt),
		"stream_routes": later(&streamRoutes, &streamAt),
	})
	service.Id = d.id(service.GetId(), n, c, service.GetName())
	base := service.GetName()
	if base == "" {
		base = service.GetId()
	}
	for i, upstream := range service.GetUpstreams() {
		at := &cursor{parent: &cursor{parent: c, seg: "upstreams"}, seg: indexSegment(i)}
		switch {
		case upstream.GetId() != "":
		case upstream.GetName() != "":
			upstream.Id = GeneratedID(base, upstream.GetName())
		default:
			d.report(at, n.get("upstreams").items[i].at, CodeRequired, "the upstream has neither name nor id", "give it a name; its id is derived from the name")
		}
	}
	if service.GetType() == "" {
		service.Type = derivedType(service, streamRoutes != nil && len(streamRoutes.items) > 0)
	}
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: service}}, n, c)
	if routes != nil && streamRoutes != nil {
		d.report(streamAt, streamRoutes.at, CodeConflict, "a service has either routes or stream_routes", "split it into two services")
		return
	}
	parent := &parentService{id: service.GetId(), name: base}
	defer d.nestFrom(len(d.file.Resources))
	if routes != nil {
		d.each(func(n *node, c *cursor) { d.route(n, c, parent) })(routes, routesAt)
	}
	if streamRoutes != nil {
		d.each(func(n *node, c *cursor) { d.streamRoute(n, c, parent) })(streamRoutes, streamAt)
	}
}

// nestFrom records that the file's resources from an index on are nested.
func (d *fileDecoder) nestFrom(first int) {
	for _, r := range d.file.Resources[first:] {
		d.file.Nested = append(d.file.Nested, KeyOf(r))
	}
}

// derivedType is the type that a file's service has when none is written: adc
// has no such field, it looks at the upstream. An inline upstream decides alone,
// because that of a stream service needs a scheme.
func derivedType(service *musterv1.Service, hasStreamRoutes bool) string {
	if isStreamScheme(service.GetUpstream().GetScheme()) || hasStreamRoutes && service.GetUpstream() == nil {
		return "stream"
	}
	return ""
}

func isStreamScheme(scheme string) bool { return scheme == "tcp" || scheme == "tls" || scheme == "udp" }

// parentService is the service in which a route nests, nil at the top.
type parentService struct{ id, name string }

// adopt returns the service id of a nested route, and the names that make up its id.
func (d *fileDecoder) adopt(parent *parentService, given, name string, n *node, c *cursor) (serviceID string, names []string) {
	if parent == nil {
		return given, []string{name}
	}
	if at := n.get("service_id"); given != "" && given != parent.id && at != nil {
		d.report(c.field("service_id", "service_id", at.at), at.at, CodeConflict, "the route is nested in a different service", "remove the field")
	}
	return parent.id, []string{parent.name, name}
}

func (d *fileDecoder) route(n *node, c *cursor, parent *parentService) {
	route := &musterv1.Route{}
	d.message(route.ProtoReflect(), n, c, nil)
	if route.GetId() == "" && route.GetName() == "" {
		route.Name = cmp.Or(matchName(route), c.String())
	}
	serviceID, names := d.adopt(parent, route.GetServiceId(), route.GetName(), n, c)
	route.ServiceId = serviceID
	route.Id = d.id(route.GetId(), n, c, names...)
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}}, n, c)
}

// matchName names a route by the requests that it takes: `GET api.example.com /orders/*`. The
// order of a list does not count, and secrets in vars are left out.
func matchName(route *musterv1.Route) string {
	r := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}}
	Normalize(r)
	var parts []string
	for _, values := range [][]string{route.GetMethods(), route.GetHosts(), route.GetUris(), route.GetRemoteAddrs()} {
		if len(values) > 0 {
			parts = append(parts, strings.Join(slices.Sorted(slices.Values(values)), ","))
		}
	}
	if vars := route.GetVars(); vars != nil {
		shown := string(appendJSON(nil, freeList(Redact(r).GetRoute().GetVars())))
		parts = append(parts, strings.ReplaceAll(shown, mask, "?")) // a mask would be asked for its secret
	}
	return strings.Join(parts, " ")
}

func (d *fileDecoder) streamRoute(n *node, c *cursor, parent *parentService) {
	route := &musterv1.StreamRoute{}
	d.message(route.ProtoReflect(), n, c, nil)
	if u := route.GetUpstream(); u != nil && u.GetScheme() == "" {
		u.Scheme = "tcp" // APISIX's default here
	}
	serviceID, names := d.adopt(parent, route.GetServiceId(), route.GetName(), n, c)
	route.ServiceId = serviceID
	route.Id = d.id(route.GetId(), n, c, names...)
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_StreamRoute{StreamRoute: route}}, n, c)
}

func (d *fileDecoder) ssl(n *node, c *cursor) {
	ssl := &musterv1.Ssl{}
	d.message(ssl.ProtoReflect(), n, c, extras{
		"certificates": func(list *node, at *cursor) { d.certificates(ssl, n, list, at) },
	})
	if ssl.GetId() == "" {
		if len(ssl.GetSnis()) == 0 {
			if c.place.silent("snis") {
				d.report(&cursor{parent: c, seg: "snis"}, n.at, CodeRequired, "the ssl has neither snis nor an id", "give it snis; its id is derived from them")
			}
			return
		}
		ssl.Id = sslID(ssl)
	}
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}, n, c)
}

// certificates reads adc's list of pairs: the first is the ssl's `cert` and
// `key`, the others its `certs` and `keys`.
func (d *fileDecoder) certificates(ssl *musterv1.Ssl, whole, list *node, c *cursor) {
	for _, name := range []string{"cert", "key", "certs", "keys"} {
		if whole.get(name) != nil {
			d.report(c, list.at, CodeConflict, fmt.Sprintf("certificates and %s are mutually exclusive", name), "keep one of them")
			return
		}
	}
	fields := ssl.ProtoReflect().Descriptor().Fields()
	top := c.parent.place
	d.each(func(n *node, c *cursor) {
		first := ssl.GetCert() == "" && ssl.GetKey() == "" && len(ssl.GetCerts()) == 0
		values := map[string]string{}
		for i := range n.fields {
			f := &n.fields[i]
			at := &cursor{parent: c, seg: shownSegment(f.key), place: d.place(f.value.at)}
			field := map[string]string{"certificate": "cert", "key": "key"}[f.key]
			if _, taken := values[field]; field == "" || taken {
				d.report(at, f.at, CodeUnknown, "a certificate has the fields certificate and key, once each", suggestion(f.key, []string{"certificate", "key"}))
				continue
			}
			if first {
				at.place = top.child(field, f.value.at)
			} else {
				at.place = top.child(field+"s", list.at).child(indexSegment(len(ssl.GetCerts())), f.value.at)
			}
			fd := fields.ByTextName(field)
			if value, ok := d.scalar(fd, f.value, at, isSecretField(fd)); ok {
				values[field] = value.String()
			}
		}
		if first {
			ssl.Cert, ssl.Key = values["cert"], values["key"]
			return
		}
		ssl.Certs, ssl.Keys = append(ssl.Certs, values["cert"]), append(ssl.Keys, values["key"])
	})(list, c)
}

func (d *fileDecoder) consumer(n *node, c *cursor) {
	consumer := &musterv1.Consumer{}
	var credentials *node
	var credentialsAt *cursor
	d.message(consumer.ProtoReflect(), n, c, extras{"credentials": later(&credentials, &credentialsAt)})
	if consumer.GetUsername() == "" && c.place.silent("username") {
		d.report(&cursor{parent: c, seg: "username"}, n.at, CodeRequired, "the consumer has no username", "")
	}
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: consumer}}, n, c)
	if credentials != nil {
		defer d.nestFrom(len(d.file.Resources))
		d.each(func(n *node, c *cursor) { d.credential(n, c, consumer) })(credentials, credentialsAt)
	}
}

// credential reads a credential; parent is nil at the top. adc writes the auth
// plugin as `type` and `config`.
func (d *fileDecoder) credential(n *node, c *cursor, parent *musterv1.Consumer) {
	credential := &musterv1.Credential{}
	var kind, config *node
	var kindAt, configAt *cursor
	d.message(credential.ProtoReflect(), n, c, extras{
		"type": later(&kind, &kindAt), "config": later(&config, &configAt),
	})
	d.typedConfig(credential, n, c, kind, kindAt, config, configAt)
	switch at := n.get("consumer"); {
	case parent == nil && credential.GetConsumer() == "":
		if !c.place.silent("consumer") {
			return
		}
		d.report(&cursor{parent: c, seg: "consumer"}, n.at, CodeRequired, "the credential names no consumer", "set `consumer` to the username, or nest the credential in its consumer")
		return
	case parent == nil:
	case at != nil && credential.GetConsumer() != parent.GetUsername():
		d.report(c.field("consumer", "consumer", at.at), at.at, CodeConflict, "the credential is nested in a different consumer", "remove the field")
	default:
		credential.Consumer = parent.GetUsername()
	}
	credential.Id = d.id(credential.GetId(), n, c, credential.GetConsumer(), credential.GetName())
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Credential{Credential: credential}}, n, c)
}

func (d *fileDecoder) typedConfig(credential *musterv1.Credential, n *node, c *cursor, kind *node, kindAt *cursor, config *node, configAt *cursor) {
	if kind == nil && config == nil {
		return
	}
	plugins := c.place.child("plugins", n.at)
	// Whatever is reported here leaves the plugins in a state that says nothing.
	before := len(d.problems)
	defer func() {
		if plugins != nil && len(d.problems) > before {
			plugins.faulty = true
		}
	}()
	switch {
	case n.get("plugins") != nil:
		d.report(&cursor{parent: c, seg: "plugins"}, n.at, CodeConflict, "type and config cannot be combined with plugins", "keep one of them")
		return
	case kind == nil:
		d.report(&cursor{parent: c, seg: "type"}, n.at, CodeRequired, "a credential with a config needs a type", "for example key-auth")
		return
	case kind.kind != stringNode:
		d.mismatch(kindAt, kind, "a string", false)
		return
	case config == nil:
		d.report(&cursor{parent: c, seg: "config"}, n.at, CodeRequired, "a credential with a type needs a config", "for example {key: ...}")
		return
	case config.kind != mapNode:
		d.mismatch(configAt, config, "an object", true)
		return
	}
	kind.public = true
	configAt.place = plugins.child(shownSegment(kind.text), kind.at)
	fields := d.freeFields(config, configAt, d.pluginRule("muster.v1.Credential", kind.text))
	credential.Plugins = map[string]*structpb.Struct{kind.text: {Fields: fields}}
}

// globalRules reads adc's object of plugin name to configuration, one rule
// each, or a list of whole rules.
func (d *fileDecoder) globalRules(n *node, c *cursor) {
	if n.kind == listNode {
		d.each(func(n *node, c *cursor) {
			rule := &musterv1.GlobalRule{}
			d.message(rule.ProtoReflect(), n, c, nil)
			if rule.GetId() == "" && c.place.silent("id") {
				d.report(&cursor{parent: c, seg: "id"}, n.at, CodeRequired, "a global rule in a list needs an id", "")
			}
			if slices.ContainsFunc(n.fields, func(f field) bool { return f.key == "plugins" && f.value.kind == nullNode }) { // all are commented out
				d.warn(c, n.at, "is skipped: it has no plugin", "")
				return
			}
			d.keep(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: rule}}, n, c)
		})(n, c)
		return
	}
	d.plugins(n, c, func(f *field, c *cursor) {
		at := &cursor{parent: c.parent, seg: c.seg, place: c.place.child("plugins", f.value.at).child(shownSegment(f.key), f.value.at)}
		rule := &musterv1.GlobalRule{Id: owner.RuleID(d.owner, f.key), Plugins: map[string]*structpb.Struct{
			f.key: {Fields: d.freeFields(f.value, at, d.pluginRule("muster.v1.GlobalRule", f.key))},
		}}
		d.keep(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: rule}}, f.value, c)
	})
}

// pluginMetadata reads an object of plugin name to metadata, or a list of objects with
// the plugin's name as id.
func (d *fileDecoder) pluginMetadata(n *node, c *cursor) {
	if n.kind == listNode {
		d.each(func(n *node, c *cursor) {
			metadata := &musterv1.PluginMetadata{}
			d.metadata(metadata, n, c)
			if metadata.GetId() == "" && c.place.silent("id") {
				d.report(&cursor{parent: c, seg: "id"}, n.at, CodeRequired, "plugin metadata in a list needs an id, which is the plugin's name", "")
			}
			d.keep(&musterv1.Resource{Kind: &musterv1.Resource_PluginMetadata{PluginMetadata: metadata}}, n, c)
		})(n, c)
		return
	}
	d.plugins(n, c, func(f *field, c *cursor) {
		at := &cursor{parent: c.parent, seg: c.seg, place: c.place.child("metadata", f.value.at)}
		metadata := &musterv1.PluginMetadata{Id: f.key}
		body := d.metadataLabels(metadata, f.value, c)
		metadata.Metadata = &structpb.Struct{Fields: d.freeFields(body, at, d.pluginRule("muster.v1.PluginMetadata", f.key))}
		d.keep(&musterv1.Resource{Kind: &musterv1.Resource_PluginMetadata{PluginMetadata: metadata}}, f.value, c)
	})
}

// plugins reads an object of plugin name to configuration.
func (d *fileDecoder) plugins(n *node, c *cursor, read func(f *field, c *cursor)) {
	if n.kind != mapNode {
		d.mismatch(c, n, "an object", false)
		return
	}
	for i := range n.fields {
		f := &n.fields[i]
		at := &cursor{parent: c, seg: shownSegment(f.key), place: d.place(f.at)}
		if f.value.kind != mapNode && f.value.kind != nullNode {
			d.mismatch(at, f.value, "an object", false)
			continue
		}
		read(f, at)
	}
}

func (d *fileDecoder) xdsResource(n *node, c *cursor) {
	raw := &musterv1.XdsResource{}
	d.message(raw.ProtoReflect(), n, c, nil)
	if raw.GetId() == "" && c.place.silent("id") {
		d.report(&cursor{parent: c, seg: "id"}, n.at, CodeRequired, "an xds_resource needs an id", "")
	}
	d.keep(&musterv1.Resource{Kind: &musterv1.Resource_XdsResource{XdsResource: raw}}, n, c)
}
