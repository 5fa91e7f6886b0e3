package level

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Of returns the lowest level that understands the whole object, and at least atLeast.
func Of(r *musterv1.Resource, atLeast Level) Level {
	l := max(atLeast, First)
	for l < Newest && l.Lacks(r) != "" {
		l++
	}
	return l
}

// Lacks returns the path of the first kind, field, plugin or value in the object that the level
// does not understand, such as `route.plugins.jwt-auth`. It is empty if there is none.
func (l Level) Lacks(r *musterv1.Resource) string {
	if l >= Newest || r.GetKind() == nil {
		return ""
	}
	w := walk{table: tables()[max(l, First)], kind: kindOf(r), values: true}
	if path := w.message(r.ProtoReflect()); path != "" {
		return path[1:]
	}
	if !l.Has(Owners) && owner.Of(r) != "" {
		return w.kind + ".labels." + owner.Label
	}
	if uses := discovery.Uses(r); len(uses) > 0 && !l.Has(ServiceDiscovery) {
		return w.kind + "." + uses[0].Path
	}
	if !l.Has(WidePriorities) && r.GetRoute().GetWidePriority() != 0 {
		return WidePriority
	}
	if !l.Has(ComputedRewrites) {
		if path := lackedRewrite(r); path != "" {
			return w.kind + path
		}
	}
	for _, ref := range resource.CodeReferences(r) {
		if !l.Has(LuaCode) && !catalog.PluginNamed(ref.To.ID).Is(catalog.Optional) { // every level ignores those
			return w.kind + "." + ref.Path
		}
	}
	if l >= Fourth {
		return ""
	}
	if i := slices.Index(r.GetSsl().GetSnis(), "*"); i >= 0 {
		return "ssl.snis[" + strconv.Itoa(i) + "]"
	}
	if path := lackedLimit(r); path != "" {
		return w.kind + path
	}
	if s := r.GetUpstream().GetScheme(); s == "tcp" || s == "tls" {
		return "upstream.scheme"
	}
	if l <= First {
		return lacksAtFirst(r, w.kind)
	}
	if s := r.GetService(); s.GetType() == "stream" && s.GetUpstreamId() != "" {
		return "service.upstream_id"
	}
	return ""
}

// WidePriority is the result of [Level.Lacks] for a priority beyond 32 bits.
const WidePriority = "route.priority"

// NearestPriority returns the nearest priority that a route can have at the level.
func (l Level) NearestPriority(priority int64) int64 {
	if l.Has(WidePriorities) {
		return priority
	}
	return max(math.MinInt32, min(priority, math.MaxInt32))
}

// RefusesPlainHTTP reports whether [RefusedPlainHTTP] closes the hosts of an ssl to plain HTTP.
func RefusesPlainHTTP(s *musterv1.Ssl) bool {
	requiresTLS := s.GetClient() != nil && !s.GetClient().GetAllowPlainHttp()
	enabled := s != nil && (s.Status == nil || s.GetStatus() != 0)
	return requiresTLS && enabled && len(s.GetSnis()) > 0
}

// Drops is [Level.Lacks] for protobuf fields only. These are what a command line of the level loses
// when it reads the object and writes it back; it keeps plugins and values that it does not know. Servers keep a
// wide priority for it.
func (l Level) Drops(r *musterv1.Resource) string {
	if l >= Newest {
		return ""
	}
	if path := (walk{table: tables()[max(l, First)]}).message(r.ProtoReflect()); path != "" {
		return path[1:]
	}
	return ""
}

func kindOf(r *musterv1.Resource) string {
	m := r.ProtoReflect()
	return string(m.WhichOneof(m.Descriptor().Oneofs().Get(0)).Name())
}

// walk compares an object with a table. Its methods return the path of what the table lacks, with
// a leading separator, or "". Paths are built on the way back, so that a known object costs none.
type walk struct {
	table  *node
	kind   string
	values bool // also compare plugins and values
}

func (w walk) message(m protoreflect.Message) string {
	scope, fields := w.table.child(string(m.Descriptor().Name())), m.Descriptor().Fields()
	for i := range fields.Len() {
		if fd := fields.Get(i); m.Has(fd) && fd.Name() != "wide_priority" {
			if rest, lacks := w.field(scope.child(string(fd.Name())), m, fd); lacks {
				return "." + string(fd.Name()) + rest
			}
		}
	}
	return ""
}

func (w walk) field(n *node, m protoreflect.Message, fd protoreflect.FieldDescriptor) (rest string, lacks bool) {
	switch {
	case n == nil:
		return "", true
	case fd.Name() == "plugins":
		rest = w.plugins(m.Get(fd).Map())
		return rest, rest != ""
	case fd.IsMap(), fd.Message() == nil && n.pattern == nil:
		return "", false
	case fd.IsList():
		list := m.Get(fd).List()
		for i := range list.Len() {
			if rest, lacks := w.single(n, fd, list.Get(i)); lacks {
				return "[" + strconv.Itoa(i) + "]" + rest, true
			}
		}
		return "", false
	}
	return w.single(n, fd, m.Get(fd))
}

func (w walk) single(n *node, fd protoreflect.FieldDescriptor, v protoreflect.Value) (rest string, lacks bool) {
	if fd.Message() == nil {
		return "", w.values && !n.allows(fmt.Sprint(v.Interface()))
	}
	switch m := v.Message().Interface().(type) {
	case *structpb.ListValue:
		return w.value(n, structpb.NewListValue(m))
	case *musterv1.PluginMetadata:
		rest, lacks = w.plugin(m.GetId(), m.GetMetadata())
		if lacks {
			return ".metadata" + rest, true
		}
	}
	if fd.Message().ParentFile().Package() != fd.ParentFile().Package() {
		return "", false // free-form content
	}
	if w.values && n.pattern != nil {
		return "", true
	}
	rest = w.message(v.Message())
	return rest, rest != ""
}

func (w walk) plugins(plugins protoreflect.Map) (path string) {
	plugins.Range(func(name protoreflect.MapKey, v protoreflect.Value) bool {
		config, _ := v.Message().Interface().(*structpb.Struct)
		// The smallest path wins, so that the result does not depend on the order of the map.
		if rest, lacks := w.plugin(name.String(), config); lacks && (path == "" || "."+name.String()+rest < path) {
			path = "." + name.String() + rest
		}
		return true
	})
	return path
}

func (w walk) plugin(name string, config *structpb.Struct) (rest string, lacks bool) {
	if !w.values {
		return "", false
	}
	n := w.table.child(name + "@" + w.kind)
	if n == nil {
		return "", true
	}
	return w.object(n, config.GetFields(), w.table.child("_meta"))
}

// object compares the fields of a JSON object. meta is the node of its field `_meta`, if it can have one.
func (w walk) object(n *node, fields map[string]*structpb.Value, meta *node) (rest string, lacks bool) {
	if n.children == nil && n.pattern == nil {
		return "", false
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		below := n
		if name == "_meta" && meta != nil {
			below = meta
		} else if n.children != nil {
			below = n.child(name)
		}
		if rest, lacks := w.value(below, fields[name]); lacks {
			return "." + name + rest, true
		}
	}
	return "", false
}

func (w walk) value(n *node, v *structpb.Value) (rest string, lacks bool) {
	if n == nil || !w.values {
		return "", w.values
	}
	switch k := v.GetKind().(type) {
	case *structpb.Value_StructValue:
		return w.object(n, k.StructValue.GetFields(), nil)
	case *structpb.Value_ListValue:
		for i, item := range k.ListValue.GetValues() {
			if rest, lacks := w.value(n, item); lacks {
				return "[" + strconv.Itoa(i) + "]" + rest, true
			}
		}
		return "", false
	}
	return "", n.pattern != nil && !n.allows(fmt.Sprint(v.AsInterface()))
}
