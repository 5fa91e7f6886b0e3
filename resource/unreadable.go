package resource

import (
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/protowalk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Unreadable returns the parts of a stored object whose meaning this version does not know:
// unknown fields, types and protocols, and hosts and paths in an unknown syntax. No released
// version accepts these, so only a newer one can have stored them. Unlike Validate, it never
// gets stricter, and it does not look into plugins.
func Unreadable(r *musterv1.Resource) Problems {
	c := &checker{object: KeyOf(r)}
	if path, found := unknownField(r.ProtoReflect()); found {
		_, path, _ = strings.Cut(path, ".") // the kind
		c.add(path, CodeUnknown, "has fields that this version does not know", "upgrade the server")
	}
	hosts := func(field string, hosts []string) {
		for i, host := range hosts {
			if reason, _ := hostFault(host, true); reason != "" && host != "*" {
				c.host(joinPath(field, indexSegment(i)), host, true)
			}
		}
	}
	switch kind := r.GetKind().(type) {
	case *musterv1.Resource_Route:
		hosts("hosts", kind.Route.GetHosts())
		for i, uri := range kind.Route.GetUris() {
			if !plainPath(uri) || hasStrayStar(uri) || withColons(uri) != uri {
				c.uri(joinPath("uris", indexSegment(i)), uri)
			}
		}
	case *musterv1.Resource_Service:
		c.oneOf("type", kind.Service.GetType(), "http", "stream")
		hosts("hosts", kind.Service.GetHosts())
		if prefix := kind.Service.GetPathPrefix(); prefix != "" && (!plainPath(prefix) || strings.Contains(prefix, "*")) {
			c.pathPrefix("path_prefix", prefix)
		}
	case *musterv1.Resource_StreamRoute:
		if sni := kind.StreamRoute.GetSni(); sni != "" {
			c.host("sni", sni, true)
		}
		if addr := kind.StreamRoute.GetServerAddr(); addr != "" {
			c.address("server_addr", addr)
		}
		if addr := kind.StreamRoute.GetRemoteAddr(); addr != "" {
			c.addresses("remote_addr", addr)
		}
	case *musterv1.Resource_Ssl:
		c.oneOf("type", kind.Ssl.GetType(), "server", "client", "listener")
		for i, name := range kind.Ssl.GetSnis() {
			if name != "*" {
				c.host(joinPath("snis", indexSegment(i)), name, true)
			}
		}
	case *musterv1.Resource_Listener:
		c.oneOf("protocol", kind.Listener.GetProtocol(), "http", "https", "tcp", "tls")
	}
	return c.problems
}

// plainPath reports whether a string begins like a path and has no query or white space.
func plainPath(path string) bool {
	return strings.HasPrefix(path, "/") && !strings.ContainsAny(path, "?#") && !strings.ContainsFunc(path, isBlankOrControl)
}

// unknownField returns the path of a message with unknown fields. It skips the well-known types,
// which get no new fields.
func unknownField(m protoreflect.Message) (path string, found bool) {
	if len(m.GetUnknown()) > 0 {
		return "", true
	}
	protowalk.Nested(m, func(fd protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		inner := fd.Message()
		if fd.IsMap() {
			inner = fd.MapValue().Message()
		}
		switch {
		case inner == nil || inner.ParentFile().Package() != "muster.v1":
		case fd.IsMap():
			value.Map().Range(func(_ protoreflect.MapKey, entry protoreflect.Value) bool {
				_, found = unknownField(entry.Message())
				return !found
			})
		case fd.IsList():
			for i := 0; i < value.List().Len() && !found; i++ {
				if path, found = unknownField(value.List().Get(i).Message()); found {
					path = joinPath(indexSegment(i), path)
				}
			}
		default:
			path, found = unknownField(value.Message())
		}
		if found {
			path = joinPath(string(fd.Name()), path)
		}
		return !found
	})
	return path, found
}
