package resource

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxSecretRef bounds a reference to a secret, in bytes.
const maxSecretRef = 512

// IsSecretRef reports whether a text refers to a secret that the servers look up:
// `$secret://vault/1/ann/key` or `$env://ANN_KEY`.
func IsSecretRef(text string) bool {
	return text != "" && text[0] == '$' && len(text) <= maxSecretRef && !strings.ContainsFunc(text, IsUnprintable) &&
		(strings.HasPrefix(text, "$secret://") || strings.HasPrefix(text, "$env://") || strings.HasPrefix(text, "$ENV://"))
}

// SecretRefs returns the references to secrets in an object, each once. They may stand in
// configurations of plugins, the env of a custom plugin, certificates and keys. An ssl with acme has one for each name, which [IsSecretRef] does not accept.
func SecretRefs(r *musterv1.Resource) []string {
	var refs []string
	for _, c := range claim.Of(r.GetSsl()) {
		refs = append(refs, c.Ref())
	}
	eachValue(r, func(text *string) {
		if IsSecretRef(*text) && !slices.Contains(refs, *text) {
			refs = append(refs, *text)
		}
	})
	return refs
}

// WithSecrets returns a copy of an object with the secrets in place of the references. An
// unknown secret opens nothing: a consumer or credential loses the plugin that refers to it.
func WithSecrets(r *musterv1.Resource, secret func(ref string) (string, bool)) *musterv1.Resource {
	r = proto.CloneOf(r)
	for _, plugins := range []map[string]*structpb.Struct{r.GetConsumer().GetPlugins(), r.GetCredential().GetPlugins()} {
		for name, config := range plugins {
			known := true
			eachString("", structpb.NewStructValue(config), func(_ string, text *string) {
				if IsSecretRef(*text) {
					_, found := secret(*text)
					known = known && found
				}
			})
			if !known {
				delete(plugins, name)
			}
		}
	}
	eachValue(r, func(text *string) {
		if IsSecretRef(*text) {
			if value, found := secret(*text); found {
				*text = value
			}
		}
	})
	claim.Fill(r.GetSsl(), secret)
	return r
}

// eachValue visits the texts of an object that can refer to secrets.
func eachValue(r *musterv1.Resource, visit func(*string)) {
	list := func(texts []string) {
		for i := range texts {
			visit(&texts[i])
		}
	}
	plugins := func(plugins map[string]*structpb.Struct) {
		for name, config := range plugins {
			eachSetting(name, config, func(_ string, text *string) { visit(text) })
		}
	}
	upstream := func(u *musterv1.Upstream) {
		if u.GetTls() != nil {
			visit(&u.Tls.ClientCert)
			visit(&u.Tls.ClientKey)
		}
	}
	switch kind := r.GetKind().(type) {
	case *musterv1.Resource_Service:
		plugins(kind.Service.GetPlugins())
		upstream(kind.Service.GetUpstream())
		for _, u := range kind.Service.GetUpstreams() {
			upstream(u)
		}
	case *musterv1.Resource_Route:
		plugins(kind.Route.GetPlugins())
		upstream(kind.Route.GetUpstream())
	case *musterv1.Resource_Upstream:
		upstream(kind.Upstream)
	case *musterv1.Resource_PluginConfig:
		plugins(kind.PluginConfig.GetPlugins())
	case *musterv1.Resource_Consumer:
		plugins(kind.Consumer.GetPlugins())
	case *musterv1.Resource_ConsumerGroup:
		plugins(kind.ConsumerGroup.GetPlugins())
	case *musterv1.Resource_Credential:
		plugins(kind.Credential.GetPlugins())
	case *musterv1.Resource_GlobalRule:
		plugins(kind.GlobalRule.GetPlugins())
	case *musterv1.Resource_CustomPlugin:
		for name, before := range kind.CustomPlugin.GetEnv() {
			value := before
			if visit(&value); value != before { // others may be reading the map
				kind.CustomPlugin.Env[name] = value
			}
		}
	case *musterv1.Resource_Ssl:
		visit(&kind.Ssl.Cert)
		visit(&kind.Ssl.Key)
		list(kind.Ssl.GetCerts())
		list(kind.Ssl.GetKeys())
	}
}

// eachSetting is eachString without inline functions, which never refer to secrets.
func eachSetting(plugin string, config *structpb.Struct, visit func(path string, text *string)) {
	for name, field := range config.GetFields() {
		if name != "functions" || !IsInlineCode(plugin) {
			eachString(joinPath("", nameSegment(name)), field, visit)
		}
	}
}

// eachString visits the texts in a plugin's configuration, with their paths.
func eachString(path string, v *structpb.Value, visit func(path string, text *string)) {
	switch kind := v.GetKind().(type) {
	case *structpb.Value_StringValue:
		visit(path, &kind.StringValue)
	case *structpb.Value_StructValue:
		for name, field := range kind.StructValue.GetFields() {
			eachString(joinPath(path, nameSegment(name)), field, visit)
		}
	case *structpb.Value_ListValue:
		for i, item := range kind.ListValue.GetValues() {
			eachString(joinPath(path, indexSegment(i)), item, visit)
		}
	}
}

// secretPaths returns where a plugin's configuration refers to secrets. What stands there can
// be checked only when the secrets are known.
func secretPaths(plugin string, config *structpb.Struct) []string {
	var paths []string
	eachSetting(plugin, config, func(path string, text *string) {
		if IsSecretRef(*text) {
			paths = append(paths, path)
		}
	})
	return paths
}
