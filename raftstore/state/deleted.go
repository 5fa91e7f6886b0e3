package state

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// A group remembers that a secret was deleted at its manager, for as long as resources refer to it. A
// reference that was never resolved is different: level 1 took it for a plain string.

// tombstone is stored in place of a deleted secret. It is not valid UTF-8, so no log entry can hold it as
// a value.
const tombstone = "\xff"

// secretsOf returns what a command stores, by reference.
func secretsOf(cmd *musterv1.CommitCommand) map[string]string {
	if len(cmd.GetDeletedSecrets()) == 0 {
		return cmd.GetSecrets()
	}
	all := map[string]string{}
	maps.Copy(all, cmd.GetSecrets())
	for _, ref := range cmd.GetDeletedSecrets() {
		all[ref] = tombstone
	}
	return all
}

// SecretDeleted reports whether a secret was deleted at its manager.
func (v View) SecretDeleted(ref string) bool {
	stored, _ := v.storedSecret(ref)
	return stored == tombstone
}

func (v View) storedSecret(ref string) (string, bool) {
	if v.secrets == nil {
		return "", false
	}
	return v.secrets.Get([]byte(ref))
}

// DeletedSecrets returns the deleted secrets for lack of which an entry must not be served. [Entry.Served]
// omits whatever refers to them, which is enough only for optional plugins and a consumer's API key.
func (v View) DeletedSecrets(e *Entry) []string {
	if e.served == nil || !slices.ContainsFunc(resource.SecretRefs(e.Resource), v.SecretDeleted) {
		return nil
	}
	required := withoutPlugins(e.Resource, func(name string, _ *structpb.Struct) bool {
		return catalog.PluginNamed(name).Is(catalog.Optional) || (name == "key-auth" && e.Resource.GetConsumer() != nil)
	})
	refs := slices.DeleteFunc(resource.SecretRefs(required), func(ref string) bool { return !v.SecretDeleted(ref) })
	slices.Sort(refs)
	return refs
}

// withoutDeleted returns a resource without the plugins, variables and client certificates that refer to deleted
// secrets, so that no reference is taken for a value.
func (t viewTxn) withoutDeleted(r *musterv1.Resource) *musterv1.Resource {
	deleted := func(ref string) bool {
		stored, _ := t.secrets.Get([]byte(ref))
		return stored == tombstone
	}
	if !slices.ContainsFunc(resource.SecretRefs(r), deleted) {
		return r
	}
	r = withoutPlugins(r, func(name string, config *structpb.Struct) bool {
		return slices.ContainsFunc(resource.SecretRefs(resource.WithPlugin(name, config)), deleted)
	})
	maps.DeleteFunc(r.GetCustomPlugin().GetEnv(), func(_, value string) bool { return deleted(value) })
	for _, u := range append([]*musterv1.Upstream{r.GetUpstream(), r.GetRoute().GetUpstream(), r.GetService().GetUpstream()}, r.GetService().GetUpstreams()...) {
		if tls := u.GetTls(); tls != nil && (deleted(tls.GetClientCert()) || deleted(tls.GetClientKey())) {
			tls.ClientCert, tls.ClientKey = "", ""
		}
	}
	return r
}

// withoutPlugins returns a copy of a resource without some of the plugins that can refer to secrets.
func withoutPlugins(r *musterv1.Resource, drop func(name string, config *structpb.Struct) bool) *musterv1.Resource {
	r = proto.CloneOf(r)
	for _, plugins := range []map[string]*structpb.Struct{
		r.GetService().GetPlugins(), r.GetRoute().GetPlugins(), r.GetPluginConfig().GetPlugins(), r.GetGlobalRule().GetPlugins(),
		r.GetConsumer().GetPlugins(), r.GetConsumerGroup().GetPlugins(), r.GetCredential().GetPlugins(),
	} {
		maps.DeleteFunc(plugins, drop)
	}
	return r
}
