package state

import (
	"iter"
	"strings"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Entry is a resource with its place in history.
type Entry struct {
	Key resource.Key
	// Resource is shared; do not modify it.
	Resource *musterv1.Resource
	// Revision is the group's revision that last changed the resource, and
	// Author who made it.
	Revision uint64
	Author   string
	// Created is the group's revision that created the resource; a resource that was deleted
	// and created again has a new one. 0 in data of versions that did not store it.
	Created uint64

	// served is the resource with its secrets, nil if it refers to none.
	served *musterv1.Resource
}

// Served returns the resource with the secrets in place of references to them. It is shared; do
// not modify it, and show it to nobody but data planes.
func (e *Entry) Served() *musterv1.Resource {
	if e.served != nil {
		return e.served
	}
	return e.Resource
}

// View is one group at one revision. No key leads out of the group. The zero View is the empty
// group; copying is cheap.
type View struct {
	// entries holds every resource at `<kind>/<id>`.
	entries *radix.Tree[*Entry]
	// members indexes routes and stream routes by their service, and all resources that
	// refer to a shared one or to a secret by that. It also lists the resources that have an owner, and the users of each plugin.
	members *radix.Tree[*Entry]
	// secrets holds what references to secrets stand for.
	secrets *radix.Tree[string]
	// level is the group's, as storedLevel returns it.
	level uint32
	// keyShards and ingress are the group's current ones. Only the results of Group.View and Group.At have them.
	keyShards, ingress bool
}

// Ingress reports whether the group is of type [TypeIngressController].
func (v View) Ingress() bool { return v.ingress }

// KeyShards reports whether API keys are compiled into shards, however few they are.
func (v View) KeyShards() bool { return v.keyShards }

// Get returns the resource under a key.
func (v View) Get(key resource.Key) (*Entry, bool) {
	if v.entries == nil {
		return nil, false
	}
	return v.entries.Get(entryKey(key))
}

// All yields the resources of a kind by id.
func (v View) All(kind musterv1.Kind) iter.Seq[*Entry] {
	return scan(v.entries, []byte(resource.KindName(kind)+"/"))
}

// Credentials yields a consumer's credentials by id.
func (v View) Credentials(username string) iter.Seq[*Entry] {
	return scan(v.entries, entryKey(resource.CredentialKey(username, "")))
}

// RoutesOf yields the routes that belong to a service, by id.
func (v View) RoutesOf(serviceID string) iter.Seq[*Entry] {
	return scan(v.members, memberPrefix(musterv1.Kind_KIND_ROUTE, serviceID))
}

// StreamRoutesOf yields the stream routes that belong to a service, by id.
func (v View) StreamRoutesOf(serviceID string) iter.Seq[*Entry] {
	return scan(v.members, memberPrefix(musterv1.Kind_KIND_STREAM_ROUTE, serviceID))
}

// Children returns the resources that are deleted with a service or a consumer.
func (v View) Children(key resource.Key) []*Entry {
	var entries []*Entry
	txn := v.txn()
	for _, child := range txn.children(key) {
		entries = append(entries, txn.get(child))
	}
	return entries
}

// Referrers yields what refers to a shared resource: a certificate, an upstream, a plugin config,
// a consumer group or a listener. For a custom plugin it follows [resource.CodeReferences], whether or not the plugin exists.
func (v View) Referrers(key resource.Key) iter.Seq[*Entry] {
	return scan(v.members, referrerPrefix(key))
}

// Secret returns what a reference to a secret stands for.
func (v View) Secret(ref string) (string, bool) {
	if stored, known := v.storedSecret(ref); stored != tombstone {
		return stored, known
	}
	return "", false
}

// SecretRefs yields the references to secrets in the group's resources.
func (v View) SecretRefs() iter.Seq[string] { return v.references("$") }

// references yields the references to secrets and discovery documents that begin with a prefix.
func (v View) references(prefix string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if v.members == nil {
			return
		}
		last := ""
		v.members.Root().WalkPrefix([]byte(secretMembers+prefix), func(key []byte, _ *Entry) bool {
			ref, _, _ := strings.Cut(string(key[len(secretMembers):]), "\x00")
			if ref == last {
				return false
			}
			last = ref
			return !yield(ref)
		})
	}
}

// Entries yields everything, ordered by kind name, then id.
func (v View) Entries() iter.Seq[*Entry] { return scan(v.entries, nil) }

// Len is the number of resources.
func (v View) Len() int {
	if v.entries == nil {
		return 0
	}
	return v.entries.Len()
}

func scan(tree *radix.Tree[*Entry], prefix []byte) iter.Seq[*Entry] {
	return func(yield func(*Entry) bool) {
		if tree == nil {
			return
		}
		tree.Root().WalkPrefix(prefix, func(_ []byte, e *Entry) bool { return !yield(e) })
	}
}

func entryKey(key resource.Key) []byte { return []byte(key.String()) }

// parentService is the service that a route or stream route belongs to.
func parentService(r *musterv1.Resource) string {
	switch r.GetKind().(type) {
	case *musterv1.Resource_Route:
		return r.GetRoute().GetServiceId()
	case *musterv1.Resource_StreamRoute:
		return r.GetStreamRoute().GetServiceId()
	}
	return ""
}

// memberPrefix ends in a NUL, which no id contains, so that service `a` does not match the routes
// of `ab`.
func memberPrefix(kind musterv1.Kind, serviceID string) []byte {
	return []byte(resource.KindName(kind) + "\x00" + serviceID + "\x00")
}

// isShared reports whether resources of a kind are referred to by others that do not belong
// to them.
func isShared(kind musterv1.Kind) bool {
	switch kind {
	case musterv1.Kind_KIND_SSL, musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_CONSUMER_GROUP, musterv1.Kind_KIND_LISTENER:
		return true
	}
	return false
}

// referrerPrefix is unique: shared resources have no members.
func referrerPrefix(shared resource.Key) []byte { return memberPrefix(shared.Kind, shared.ID) }

// secretMembers begins the keys of resources that refer to a secret.
const secretMembers = "secret\x00"

func secretPrefix(ref string) []byte { return []byte(secretMembers + ref + "\x00") }

// memberKeys returns the keys of e in a view's members.
func memberKeys(e *Entry) [][]byte {
	keys := pluginUserKeys(e)
	if service := parentService(e.Resource); service != "" {
		keys = append(keys, append(memberPrefix(e.Key.Kind, service), e.Key.ID...))
	}
	if owner.Of(e.Resource) != "" {
		keys = append(keys, []byte(ownedMembers+e.Key.String()))
	}
	refs := append(resource.References(e.Resource), resource.PluginReferences(e.Resource)...)
	if e.served != nil { // a secret can name an upstream
		refs = append(refs, resource.PluginReferences(e.served)...)
	}
	for _, ref := range refs {
		if isShared(ref.To.Kind) {
			keys = append(keys, append(referrerPrefix(ref.To), e.Key.String()...))
		}
	}
	for _, ref := range resource.CodeReferences(e.Resource) {
		keys = append(keys, append(referrerPrefix(ref.To), e.Key.String()...))
	}
	if at := openid.DocumentURL(e.Resource); at != "" {
		keys = append(keys, append(secretPrefix(at), e.Key.String()...))
	}
	if e.served != nil {
		for _, ref := range resource.SecretRefs(e.Resource) {
			keys = append(keys, append(secretPrefix(ref), e.Key.String()...))
		}
	}
	return keys
}

// checkKey refuses keys that would make the tree ambiguous. resource.Validate has stricter rules.
func checkKey(key resource.Key) string {
	if resource.KindName(key.Kind) == "unknown" {
		return "the resource has no known kind"
	}
	id := key.ID
	if key.Kind == musterv1.Kind_KIND_CREDENTIAL {
		consumer, credential, found := strings.Cut(id, "/")
		if !found || consumer == "" {
			return "a credential needs its consumer"
		}
		id = credential
	}
	switch {
	case id == "":
		return "the id is empty"
	case len(key.ID) > maxID:
		return "the id is too long"
	case strings.ContainsAny(id, "/\x00") || strings.Contains(key.ID, "\x00"):
		return "the id contains a slash or a NUL"
	}
	return ""
}

// maxID bounds ids, in bytes; a credential's is two ids and a slash.
const maxID = 1024

// With returns the view with entries in place of those with the same keys. It checks nothing, and adds no secrets.
func (v View) With(entries []*Entry) View {
	t := v.txn()
	for _, e := range entries {
		t.set(e)
	}
	changed := t.commit()
	v.entries, v.members, v.secrets = changed.entries, changed.members, changed.secrets
	return v
}

// viewTxn changes a View.
type viewTxn struct {
	entries, members *radix.Txn[*Entry]
	secrets          *radix.Txn[string]
	level            uint32
}

func (v View) txn() viewTxn {
	if v.entries == nil {
		v = View{entries: radix.New[*Entry](), members: radix.New[*Entry](), secrets: radix.New[string](), level: v.level}
	}
	return viewTxn{v.entries.Txn(), v.members.Txn(), v.secrets.Txn(), v.level}
}

func (t viewTxn) get(key resource.Key) *Entry {
	e, _ := t.entries.Get(entryKey(key))
	return e
}

func (t viewTxn) set(e *Entry) {
	old, replaced := t.entries.Insert(entryKey(e.Key), e)
	if replaced {
		t.leave(old)
	}
	for _, k := range memberKeys(e) {
		t.members.Insert(k, e)
	}
}

func (t viewTxn) remove(key resource.Key) {
	if old, found := t.entries.Delete(entryKey(key)); found {
		t.leave(old)
	}
}

func (t viewTxn) leave(e *Entry) {
	for _, k := range memberKeys(e) {
		t.members.Delete(k)
	}
}

// referrers returns the resources that the members list under a prefix.
func (t viewTxn) referrers(prefix []byte) []*Entry {
	var entries []*Entry
	t.members.Root().WalkPrefix(prefix, func(_ []byte, e *Entry) bool {
		entries = append(entries, e)
		return false
	})
	return entries
}

// children returns the resources that are deleted together with the one under key.
func (t viewTxn) children(key resource.Key) []resource.Key {
	var keys []resource.Key
	collect := func(_ []byte, e *Entry) bool { keys = append(keys, e.Key); return false }
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		t.members.Root().WalkPrefix(memberPrefix(musterv1.Kind_KIND_ROUTE, key.ID), collect)
		t.members.Root().WalkPrefix(memberPrefix(musterv1.Kind_KIND_STREAM_ROUTE, key.ID), collect)
	case musterv1.Kind_KIND_CONSUMER:
		t.entries.Root().WalkPrefix(entryKey(resource.CredentialKey(key.ID, "")), collect)
	}
	return keys
}

func (t viewTxn) commit() View {
	return View{entries: t.entries.Commit(), members: t.members.Commit(), secrets: t.secrets.Commit(), level: t.level}
}
