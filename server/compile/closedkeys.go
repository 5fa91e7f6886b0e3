package compile

import (
	"encoding/json"
	"slices"
	"strings"

	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	apikeyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// This file reads credentials and the entries of shared filters from encoded resources, and leaves credentials out.
// See "Between two revisions" in server/xds/DESIGN.md.

// Field numbers of Envoy's ApiKeyAuth and Credential.
const (
	credentialsField      protowire.Number = 1
	credentialClientField protowire.Number = 2
)

// A Credential is one way in which a consumer is known. Equal values admit the same callers.
type Credential struct{ encoded, Consumer string }

// HoldsCredentials reports whether a resource has consumers' credentials.
func HoldsCredentials(typeURL, name string) bool {
	if typeURL == wire.SecretType {
		return strings.HasPrefix(name, wire.CredentialSecrets)
	}
	return typeURL == wire.ExtensionConfigType && (name == plugin.FewKeys || plugin.IsKeyShard(name))
}

// Credentials returns those of a resource for which [HoldsCredentials] is true. body may be nil.
func Credentials(typeURL, name string, body []byte) (all []Credential) {
	if body == nil {
		return nil
	}
	if typeURL == wire.SecretType {
		var secret tlsv3.Secret
		var key settings.HMACKey
		if proto.Unmarshal(body, &secret) == nil {
			_ = json.Unmarshal([]byte(secret.GetGenericSecret().GetSecret().GetInlineString()), &key) // a raw resource may name no consumer
		}
		return []Credential{{string(body), key.Consumer}}
	}
	for _, encoded := range valuesOf(keyFilterOf(name, body), credentialsField) {
		all = append(all, keyCredential(encoded))
	}
	return all
}

func keyCredential(encoded []byte) Credential {
	return Credential{string(encoded), string(slices.Concat(valuesOf(encoded, credentialClientField)...))}
}

// keyFilterOf returns the encoded ApiKeyAuth of a shard or of plugin.FewKeys, or nil for a body of another form.
func keyFilterOf(name string, body []byte) []byte {
	var filter corev3.TypedExtensionConfig
	if proto.Unmarshal(body, &filter) != nil {
		return nil
	}
	if name != plugin.FewKeys {
		return filter.GetTypedConfig().GetValue()
	}
	var composite matchingv3.ExtensionWithMatcher
	var action compositev3.ExecuteFilterAction
	if filter.GetTypedConfig().UnmarshalTo(&composite) != nil ||
		composite.GetXdsMatcher().GetOnNoMatch().GetMatcher().GetOnNoMatch().GetAction().GetTypedConfig().UnmarshalTo(&action) != nil {
		return nil
	}
	return action.GetTypedConfig().GetTypedConfig().GetValue()
}

// WithoutCredentials returns an extension configuration for which [HoldsCredentials] is true, without the credentials that drop selects.
func WithoutCredentials(name string, body []byte, drop func(Credential) bool) []byte {
	filter := withoutField(keyFilterOf(name, body), credentialsField, func(encoded []byte) bool { return drop(keyCredential(encoded)) })
	if name != plugin.FewKeys {
		return extension(name, &apikeyv3.ApiKeyAuth{}, []part{{config: filter}}).Body
	}
	var credentials []byte
	for _, encoded := range valuesOf(filter, credentialsField) {
		credentials = append(credentials, field(credentialsField, encoded)...)
	}
	return extension(name, plugin.HoldingKeys(credentials), nil).Body
}

// Entries returns what an extension configuration holds for each object or consumer, encoded and by name. body may be nil.
func Entries(body []byte) map[string]string {
	var filter corev3.TypedExtensionConfig
	if proto.Unmarshal(body, &filter) != nil {
		return nil
	}
	config, _ := filter.GetTypedConfig().UnmarshalNew() // nil has no entries
	switch config := config.(type) {
	case *jwtv3.JwtAuthentication:
		return encodedValues(config.GetRequirementMap())
	case *matchingv3.ExtensionWithMatcher:
		return matcherEntries(config.GetXdsMatcher())
	case *rbacv3.RBAC:
		return matcherEntries(config.GetShadowMatcher())
	}
	return nil
}

func matcherEntries(m *matcherv3.Matcher) map[string]string {
	if exact := m.GetMatcherTree().GetExactMatchMap(); exact != nil {
		return encodedValues(exact.GetMap())
	}
	return encodedValues(m.GetMatcherTree().GetPrefixMatchMap().GetMap())
}

func encodedValues[M proto.Message](messages map[string]M) map[string]string {
	encoded := make(map[string]string, len(messages))
	for name, m := range messages {
		encoded[name] = string(marshal(m))
	}
	return encoded
}
