package apisixapi

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// A PUT replaces an object, except for the fields that its sender may be unable to send. This file lists them.

// ownFields returns the paths of the fields that only muster has.
func ownFields(kind musterv1.Kind) []string {
	ofUpstream := []string{"retry_statuses", "timeout.total", "tls.ca", "tls.sni", "tls.subject_alt_names"}
	if kind == musterv1.Kind_KIND_UPSTREAM {
		return ofUpstream
	}
	if kind == musterv1.Kind_KIND_SSL {
		return []string{"acme", "client.allow_plain_http"}
	}
	if kind == musterv1.Kind_KIND_PLUGIN_METADATA {
		return []string{"labels"}
	}
	fields := map[musterv1.Kind][]string{
		musterv1.Kind_KIND_SERVICE:      {"listener_ids"},
		musterv1.Kind_KIND_ROUTE:        {"listener_ids", "timeout.total"},
		musterv1.Kind_KIND_STREAM_ROUTE: {"listener_id", "tls_passthrough"},
	}[kind]
	if fields != nil {
		for _, path := range ofUpstream {
			fields = append(fields, "upstream."+path)
		}
	}
	return fields
}

// lacking lists the fields of a kind that clients cannot send, beside those that only muster has.
type lacking struct{ all, exact, api7, adc, adcAPISIX, a7 []string }

func lackingOf(kind musterv1.Kind) lacking {
	type fields = []string
	switch kind {
	case musterv1.Kind_KIND_SERVICE:
		prefix := fields{"path_prefix", "strip_path_prefix"}
		return lacking{all: fields{"type", "upstreams"}, exact: prefix, api7: fields{"name"}, adc: fields{"upstream_id", "enable_websocket"}, adcAPISIX: prefix, a7: prefix}
	case musterv1.Kind_KIND_ROUTE:
		return lacking{
			api7: fields{"name", "service_id", "remote_addrs", "plugin_config_id"},
			adc:  fields{"hosts", "status", "upstream", "upstream_id"}, adcAPISIX: fields{"plugin_config_id", "upstream", "upstream_id"},
			a7: fields{"vars", "status", "timeout", "enable_websocket"},
		}
	case musterv1.Kind_KIND_STREAM_ROUTE:
		return lacking{api7: fields{"name", "service_id"}, adc: fields{"sni", "upstream", "upstream_id"}}
	case musterv1.Kind_KIND_CONSUMER:
		return lacking{api7: fields{"group_id"}, adcAPISIX: fields{"group_id"}}
	case musterv1.Kind_KIND_SSL:
		return lacking{api7: fields{"ssl_protocols", "desc"}, adcAPISIX: fields{"ssl_protocols"}, a7: fields{"client", "certs", "keys", "status"}}
	case musterv1.Kind_KIND_GLOBAL_RULE:
		return lacking{all: fields{"labels"}}
	case musterv1.Kind_KIND_CREDENTIAL, musterv1.Kind_KIND_UPSTREAM:
		return lacking{api7: fields{"name"}}
	default:
		return lacking{}
	}
}

// unsendable returns the paths of the fields of a kind that the client cannot send.
func (c *call) unsendable(kind musterv1.Kind) []string {
	lacks := lackingOf(kind)
	paths := slices.Concat(lacks.all, map[tool][]string{adc: lacks.adc, adcAPISIX: lacks.adcAPISIX, a7: lacks.a7}[c.tool], ownFields(kind))
	if c.api7 {
		paths = append(paths, lacks.api7...)
	} else if c.exact {
		paths = append(paths, lacks.exact...)
	}
	return paths
}

// keep copies those fields from old, which may be nil, to r, unless the request has them, even as null.
// It returns the paths that it copied.
func (c *call) keep(r, old *musterv1.Resource, sent object) (kept []string) {
	if old == nil {
		return nil
	}
	for _, path := range c.unsendable(resource.KeyOf(r).Kind) {
		if replacesUpstream(path, sent) || impliesType(path, sent) || !keepField(messageOf(r), messageOf(old), sent, path) {
			continue
		}
		kept = append(kept, path)
		// The CA and the names are checked only with verify.
		if tls, field, found := strings.Cut(path, "tls."); found && field != "sni" && keepField(messageOf(r), messageOf(old), sent, tls+"tls.verify") {
			kept = append(kept, tls+"tls.verify")
		}
	}
	return kept
}

// replacesUpstream reports whether path is upstream or upstream_id, and one of them is sent. They exclude each other.
func replacesUpstream(path string, sent object) bool {
	return (path == "upstream" || path == "upstream_id") && (sent["upstream"] != nil || sent["upstream_id"] != nil)
}

func keepField(to, from protoreflect.Message, sent object, path string) bool {
	name, rest, nested := strings.Cut(path, ".")
	fd := fieldOf(to, name)
	value, isSent := sent[name]
	switch {
	case !from.Has(fd), isSent && value == nil:
		return false
	case !nested:
		if isSent || to.Has(fd) {
			return false
		}
		to.Set(fd, from.Get(fd))
		return true
	case (name == "upstream" || name == "client") && !to.Has(fd): // its fields go with it
		return false
	}
	had := to.Has(fd)
	inner, _ := value.(object)
	kept := keepField(to.Mutable(fd).Message(), from.Get(fd).Message(), inner, rest)
	if !kept && !had {
		to.Clear(fd)
	}
	return kept
}

// hideOwnFields removes the fields that only muster has. adc would report the nested ones as differences forever.
func hideOwnFields(r *musterv1.Resource) {
	for _, path := range ownFields(resource.KeyOf(r).Kind) {
		clearField(messageOf(r), path)
	}
}

// clearField also clears the messages that become empty. It reports whether the field was set.
func clearField(m protoreflect.Message, path string) bool {
	name, rest, nested := strings.Cut(path, ".")
	fd := fieldOf(m, name)
	if !m.Has(fd) || (nested && !clearField(m.Mutable(fd).Message(), rest)) {
		return false
	}
	empty := true
	if nested {
		m.Get(fd).Message().Range(func(protoreflect.FieldDescriptor, protoreflect.Value) bool { empty = false; return false })
	}
	if empty && name != "upstream" {
		m.Clear(fd)
	}
	return true
}

// copyFields copies those of the scalar fields that the message has.
func copyFields(to, from protoreflect.Message, names ...string) {
	for _, name := range names {
		if fd := fieldOf(to, name); fd != nil {
			to.Set(fd, from.Get(fd))
		}
	}
}
