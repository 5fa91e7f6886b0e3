package display

import (
	"cmp"
	"regexp"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// derived matches the results of [resource.GeneratedID].
var derived = regexp.MustCompile(`^[0-9a-f]{40}$`)

// Name returns what people call an object, without its kind. A credential's name begins with its consumer.
func Name(r *musterv1.Resource) string {
	id := resource.KeyOf(r).ID
	at := strings.LastIndexByte(id, '/') + 1
	if !derived.MatchString(id[at:]) {
		return id
	}
	m := r.ProtoReflect()
	body := m.Get(m.WhichOneof(m.Descriptor().Oneofs().Get(0))).Message().Interface()
	var name string
	if named, ok := body.(interface{ GetName() string }); ok {
		name = named.GetName()
	}
	return id[:at] + cmp.Or(name, strings.Join(r.GetSsl().GetSnis(), ","), id[at:])
}

// Key returns an object's key for a response: with its display name, unless that is its id.
func Key(r *musterv1.Resource) *musterv1.ResourceKey {
	key := resource.KeyOf(r).Proto()
	if name := Name(r); name != key.GetId() {
		key.DisplayName = name
	}
	return key
}

// Title returns the kind and display name of a key, such as `route/orders`.
func Title(key *musterv1.ResourceKey) string {
	return resource.KindName(key.GetKind()) + "/" + cmp.Or(key.GetDisplayName(), key.GetId())
}
