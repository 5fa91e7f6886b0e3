package compile

import (
	"bytes"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// part is what an object adds to a plugin's shared configuration.
type part struct {
	config []byte
	// origin is the object, none for what others may add alike: each adds something of its own
	// beside it.
	origin resource.Key
	// created is the revision that created origin, for values that must be unique.
	created uint64
}

func (p part) equal(q part) bool { return p.origin == q.origin && bytes.Equal(p.config, q.config) }

// partAt is where a part stands in the tree: by plugin and name of the configuration.
// Objects with the same value where it must be unique stand side by side. No name holds
// a NUL.
func partAt(p plugin.Part, owner resource.Key) string {
	at := owner.String()
	unique := p.Unique
	if unique == "" {
		unique = at
	}
	return p.Plugin + "\x00" + p.Name + "\x00" + unique + "\x00" + at
}

// uniqueOf returns the prefix of a result of partAt that the parts with the same unique value have in common.
func uniqueOf(at []byte) []byte { return at[:bytes.LastIndexByte(at, 0)+1] }

// share sets what an object adds to shared configurations.
func (t *txn) share(owner resource.Key, parts []plugin.Part) {
	had, _ := t.partsOf.Get([]byte(owner.String()))
	if len(had)+len(parts) == 0 {
		return
	}
	var have []string
	for _, p := range t.withAnonymous(parts) {
		at := partAt(p, owner)
		origin := owner
		if p.Unique != "" && p.Field == "" {
			origin = resource.Key{}
		}
		var created uint64
		if p.Field != "" {
			if e, found := t.view.Get(owner); found {
				created = e.Created
			}
		}
		if old, found := t.parts.Get([]byte(at)); !found || string(old.config) != string(p.Config) || old.created != created {
			t.parts.Insert([]byte(at), part{p.Config, origin, created})
			if found {
				t.meter.replace(partSize(at, old.config), 0)
			}
			t.meter.replace(0, partSize(at, p.Config))
			t.stale[p.Name] = struct{}{}
		}
		if p.Field != "" {
			t.unique = append(t.unique, uniquePart{p, owner})
		}
		have = append(have, at)
	}
	for _, at := range had {
		if !slices.Contains(have, at) {
			if old, found := t.parts.Delete([]byte(at)); found {
				t.meter.replace(partSize(at, old.config), 0)
			}
			t.stale[strings.Split(at, "\x00")[1]] = struct{}{}
		}
	}
	if len(have) == 0 {
		t.partsOf.Delete([]byte(owner.String()))
	} else {
		t.partsOf.Insert([]byte(owner.String()), have)
	}
}

// uniquePart is a part with a value that must be unique.
type uniquePart struct {
	plugin.Part
	owner resource.Key
}

// checkUnique reports changed objects with a value that another has, once all changes
// are known: a key may move from one object to another.
func (t *txn) checkUnique() {
	for _, c := range t.unique {
		at := partAt(c.Part, c.owner)
		t.parts.Root().WalkPrefix([]byte(at[:strings.LastIndexByte(at, 0)+1]), func(_ []byte, other part) bool {
			_, changed := t.changed[other.origin]
			if other.origin == c.owner || changed && c.owner.Less(other.origin) {
				// Of two in one transaction the later one by id is at fault.
				return false
			}
			name := c.Field[strings.LastIndexByte(c.Field, '.')+1:]
			p := resource.Problem{
				Path: "plugins." + c.Field, Code: resource.CodeConflict,
				Message: "the same " + name + " belongs to " + other.origin.String(), Hint: name + "s must be unique in the group",
			}
			if c.Alike {
				if bytes.Equal(c.Config, other.config) {
					return false
				}
				p.Message, p.Hint = "the "+name+" has a different configuration in "+other.origin.String(), "use the same configuration in both"
			}
			p.Warning = c.Tolerated
			t.problem(c.owner, p)
			return true
		})
	}
}

// holds reports whether a tree has a key with a prefix.
func holds[T any](tree *radix.Node[T], prefix string) bool {
	found := false
	tree.WalkPrefix([]byte(prefix), func([]byte, T) bool { found = true; return true })
	return found
}

// common lists the filters whose common configuration stands in the route configuration:
// not just while an object needs it, but also while the filter has parts, or the plugin if the
// filter has none of its own. If it went with the last route that needs it, requests of that route
// could pass without.
func (t *txn) common(parts *radix.Node[part]) []plugin.Filter {
	var out []plugin.Filter
	for _, p := range t.plugins.All() {
		for _, f := range p.Filters {
			own := p.Name + "\x00"
			if f.Config == nil { // then it has parts
				own += f.Name + "\x00"
			}
			if f.Common != nil && (holds(parts, own) || holds(parts, "\x00"+f.Name+"\x00")) {
				out = append(out, f)
			}
		}
	}
	return out
}

// compileParts puts together the shared configurations to which something was added, or
// from which something was taken.
func (t *txn) compileParts() {
	if len(t.stale) == 0 && !t.start {
		return
	}
	t.callouts()
	t.filterSecrets()
	t.fewKeys()
	parts := t.parts.Root()
	for _, f := range t.plugins.Chain() {
		if _, stale := t.stale[f.Name]; f.Fixed != nil && (stale || t.start) {
			t.put(extension(f.Name, f.Fixed, partsAt(parts, plugin.FixedPart+"\x00"+f.Name+"\x00")))
		}
	}
	for _, p := range t.plugins.All() {
		used, few := use(parts, &p, t.manyKeys)
		usedBefore, fewBefore := use(t.from.parts.Root(), &p, t.from.manyKeys)
		all := t.start || used != usedBefore || !slices.EqualFunc(few, fewBefore, part.equal)
		for _, s := range p.Shared {
			if !all && !t.isStale(s.Name) && !slices.ContainsFunc(s.Sections, t.isStale) {
				continue
			}
			if s.Join != nil {
				t.put(fromSections(parts, p.Name, s))
			} else if s.Few != nil && few != nil {
				r := extension(s.Name, s.Few(joined(nil, few)), nil)
				r.Origins = originsOf(few)
				t.put(r)
			} else if config := s.Config(used); config != nil {
				t.put(extension(s.Name, config, partsAt(parts, p.Name+"\x00"+s.Name+"\x00")))
			} else {
				t.drop(Key{wire.ExtensionConfigType, s.Name})
			}
		}
	}
}

// isStale reports whether the transaction changes a part with the name.
func (t *txn) isStale(name string) bool {
	_, stale := t.stale[name]
	return stale
}

// fromSections compiles a shared configuration of a plugin that has sections.
func fromSections(parts *radix.Node[part], of string, s plugin.Shared) Resource {
	var sections [][]byte
	var origins []resource.Key
	for _, name := range s.Sections {
		section := partsAt(parts, of+"\x00"+name+"\x00")
		sections, origins = append(sections, joined(nil, section)), append(origins, originsOf(section)...)
	}
	r := extension(s.Name, s.Join(sections), nil)
	r.Origins = origins
	return r
}

// use reports whether objects add to a plugin's shared configurations. For the plugin that has
// another form for few keys, it returns the parts instead, unless manyKeys is set.
func use(parts *radix.Node[part], p *plugin.Plugin, manyKeys bool) (used bool, few []part) {
	prefix := p.Name + "\x00"
	if !slices.ContainsFunc(p.Shared, func(s plugin.Shared) bool { return s.Few != nil }) {
		return holds(parts, prefix), nil
	}
	if manyKeys {
		return true, nil
	}
	return false, partsAt(parts, prefix)
}

// exceedsFew reports whether the parts below a prefix are longer than plugin.FewBytes.
func exceedsFew(parts *radix.Node[part], prefix string) bool {
	length := 0
	parts.WalkPrefix([]byte(prefix), func(_ []byte, p part) bool {
		length += len(p.config)
		return length > plugin.FewBytes
	})
	return length > plugin.FewBytes
}

// partsAt lists the parts below a prefix. Of objects with the same value where it must
// be unique, which Envoy would refuse, the first has it.
func partsAt(parts *radix.Node[part], prefix string) []part {
	var out []part
	var last []byte
	parts.WalkPrefix([]byte(prefix), func(at []byte, p part) bool {
		if unique := uniqueOf(at); !bytes.Equal(unique, last) {
			out, last = append(out, p), unique
		}
		return false
	})
	return out
}

// Field numbers of messages that are put together from encoded parts.
const (
	extensionNameField   protowire.Number = 1 // TypedExtensionConfig
	extensionConfigField protowire.Number = 2 // TypedExtensionConfig
	anyTypeField         protowire.Number = 1
	anyValueField        protowire.Number = 2
)

// field encodes one field with bytes.
func field(num protowire.Number, value []byte) []byte {
	b := make([]byte, 0, len(value)+8)
	return protowire.AppendBytes(protowire.AppendTag(b, num, protowire.BytesType), value)
}

// extension is a TypedExtensionConfig of a base and encoded parts of it.
func extension(name string, base proto.Message, parts []part) Resource {
	value := joined(marshal(base), parts)
	typeURL := "type.googleapis.com/" + string(base.ProtoReflect().Descriptor().FullName())
	config := append(field(anyTypeField, []byte(typeURL)), field(anyValueField, value)...)
	return Resource{
		Key:     Key{wire.ExtensionConfigType, name},
		Body:    append(field(extensionNameField, []byte(name)), field(extensionConfigField, config)...),
		Origins: originsOf(parts),
	}
}

// joined appends encoded parts to a message, with which they merge.
func joined(base []byte, parts []part) []byte {
	size := len(base)
	for _, p := range parts {
		size += len(p.config)
	}
	out := append(make([]byte, 0, size), base...)
	for _, p := range parts {
		out = append(out, p.config...)
	}
	return out
}

func originsOf(parts []part) []resource.Key {
	origins := make([]resource.Key, 0, len(parts))
	for _, p := range parts {
		if p.origin != (resource.Key{}) {
			origins = append(origins, p.origin)
		}
	}
	return origins
}
