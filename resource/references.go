package resource

import (
	"fmt"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Reference is one object's mention of another.
type Reference struct {
	// Path is the field that holds it.
	Path string
	// To is the object that must exist.
	To Key
}

// References returns what the resource refers to.
func References(r *musterv1.Resource) []Reference {
	var refs []Reference
	eachReference(r, func(ref Reference, _ *string) { refs = append(refs, ref) })
	return refs
}

// RewriteReferences modifies the resource: each of its [References] gets the id that rewrite returns for it.
func RewriteReferences(r *musterv1.Resource, rewrite func(Reference) (id string)) {
	eachReference(r, func(ref Reference, id *string) { *id = rewrite(ref) })
}

// eachReference visits the references with the fields that hold them.
func eachReference(r *musterv1.Resource, visit func(ref Reference, id *string)) {
	refer := func(path string, kind musterv1.Kind, id *string) {
		if *id != "" {
			visit(Reference{path, Key{kind, *id}}, id)
		}
	}
	upstream := func(path string, u *musterv1.Upstream) {
		if u.GetTls() != nil {
			refer(joinPath(path, "tls.client_cert_id"), musterv1.Kind_KIND_SSL, &u.Tls.ClientCertId)
		}
	}
	list := func(field string, kind musterv1.Kind, ids []string) {
		for i := range ids {
			refer(joinPath(field, indexSegment(i)), kind, &ids[i])
		}
	}
	list("ssl_ids", musterv1.Kind_KIND_SSL, r.GetListener().GetSslIds())
	upstream("", r.GetUpstream())
	if service := r.GetService(); service != nil {
		refer("upstream_id", musterv1.Kind_KIND_UPSTREAM, &service.UpstreamId)
		list("listener_ids", musterv1.Kind_KIND_LISTENER, service.GetListenerIds())
		upstream("upstream", service.GetUpstream())
		for i, u := range service.GetUpstreams() {
			upstream(joinPath("upstreams", indexSegment(i)), u)
		}
	}
	if route := r.GetRoute(); route != nil {
		refer("service_id", musterv1.Kind_KIND_SERVICE, &route.ServiceId)
		refer("upstream_id", musterv1.Kind_KIND_UPSTREAM, &route.UpstreamId)
		refer("plugin_config_id", musterv1.Kind_KIND_PLUGIN_CONFIG, &route.PluginConfigId)
		list("listener_ids", musterv1.Kind_KIND_LISTENER, route.GetListenerIds())
		upstream("upstream", route.GetUpstream())
	}
	if route := r.GetStreamRoute(); route != nil {
		refer("service_id", musterv1.Kind_KIND_SERVICE, &route.ServiceId)
		refer("upstream_id", musterv1.Kind_KIND_UPSTREAM, &route.UpstreamId)
		refer("listener_id", musterv1.Kind_KIND_LISTENER, &route.ListenerId)
		upstream("upstream", route.GetUpstream())
	}
	if consumer := r.GetConsumer(); consumer != nil {
		refer("group_id", musterv1.Kind_KIND_CONSUMER_GROUP, &consumer.GroupId)
	}
	if credential := r.GetCredential(); credential != nil {
		refer("consumer", musterv1.Kind_KIND_CONSUMER, &credential.Consumer)
	}
}

// ForConnections reports whether stream routes stand on a listener, not routes.
func ForConnections(l *musterv1.Listener) bool {
	return l.GetProtocol() == "tcp" || l.GetProtocol() == "tls"
}

// PluginReferences returns the group's upstreams that the resource's plugins name. That they
// exist is for the leader to check: earlier versions' stores do not know these references,
// and all servers must judge a transaction alike.
func PluginReferences(r *musterv1.Resource) []Reference {
	var plugins map[string]*structpb.Struct
	switch kind := r.GetKind().(type) {
	case *musterv1.Resource_Service:
		plugins = kind.Service.GetPlugins()
	case *musterv1.Resource_Route:
		plugins = kind.Route.GetPlugins()
	case *musterv1.Resource_PluginConfig:
		plugins = kind.PluginConfig.GetPlugins()
	}
	var refs []Reference
	for i, rule := range plugins["traffic-split"].GetFields()["rules"].GetListValue().GetValues() {
		for j, to := range rule.GetStructValue().GetFields()["weighted_upstreams"].GetListValue().GetValues() {
			if id := UpstreamID(to.GetStructValue()); id != "" {
				path := fmt.Sprintf("plugins.traffic-split.rules[%d].weighted_upstreams[%d].upstream_id", i, j)
				refs = append(refs, Reference{path, Key{musterv1.Kind_KIND_UPSTREAM, id}})
			}
		}
	}
	return refs
}

// UpstreamID is the field upstream_id of a plugin's configuration, which may be a number.
func UpstreamID(config *structpb.Struct) string {
	switch id := config.GetFields()["upstream_id"].GetKind().(type) {
	case *structpb.Value_StringValue:
		return id.StringValue
	case *structpb.Value_NumberValue:
		return formatNumber(id.NumberValue)
	}
	return ""
}

// Mismatches returns the references of objects that lead to one of the wrong type.
// References that lead nowhere are passed over: the store refuses those.
func Mismatches(lookup func(Key) (*musterv1.Resource, bool), objects []Key) Problems {
	var problems Problems
	for _, key := range objects {
		r, found := lookup(key)
		if !found {
			continue
		}
		for _, ref := range References(r) {
			if target, found := lookup(ref.To); found {
				if message, hint := mismatch(r, ref.To, target); message != "" {
					problems = append(problems, Problem{Object: key, Path: ref.Path, Code: CodeReference, Message: message, Hint: hint})
				}
			}
		}
	}
	return problems
}

func mismatch(r *musterv1.Resource, to Key, target *musterv1.Resource) (message, hint string) {
	takes := func(connections bool) bool {
		return target.GetListener() != nil && ForConnections(target.GetListener()) == connections
	}
	switch {
	case r.GetListener() != nil:
		if target.GetSsl().GetType() == "client" {
			return fmt.Sprintf("ssl %q is of type client, for upstreams", to.ID), "refer to an ssl of type server"
		}
	case r.GetStreamRoute() != nil && takes(false):
		return fmt.Sprintf("listener %q is for HTTP requests, not for streams", to.ID), "refer to one with protocol tcp or tls"
	case r.GetStreamRoute() == nil && takes(true):
		return fmt.Sprintf("listener %q is for streams, not for HTTP requests", to.ID), "refer to one with protocol http or https"
	case target.GetSsl() != nil && target.GetSsl().GetType() != "client":
		return fmt.Sprintf("ssl %q is not of type client", to.ID), "refer to an ssl of type client"
	case r.GetRoute() != nil && target.GetService().GetType() == "stream":
		return fmt.Sprintf("service %q is of type stream, which has stream routes only", to.ID), "make it a stream_route, or refer to a service of type http"
	case r.GetStreamRoute() != nil && httpField(target.GetService()) != "":
		return fmt.Sprintf("service %q is not of type stream", to.ID), "only HTTP routes can use its " + httpField(target.GetService()) + ": remove the field, or give the stream route another service"
	}
	return "", ""
}

// File returns what is wrong with the objects of a decoded file, each by itself, with
// their places in the file. Of fields with which decoding had problems nothing is
// said again.
func (v Validator) File(f *File) Problems {
	var problems Problems
	for _, r := range f.Resources {
		problems = append(problems, v.Resource(r)...)
	}
	problems = f.Positions.Locate(f.Positions.dropFaulty(problems))
	problems.Sort()
	return problems
}
