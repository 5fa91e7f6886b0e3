package promote

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// A new field would be copied unless somebody decides otherwise.
func TestEveryFieldOfAnObjectIsCopiedOrKeptOnPurpose(t *testing.T) {
	const common = "id name desc labels create_time update_time "
	for _, m := range []struct {
		message      proto.Message
		copied, kept string
	}{
		{&musterv1.Service{}, common + "type path_prefix strip_path_prefix plugins enable_websocket", "hosts upstream upstreams upstream_id listener_ids"},
		{
			&musterv1.Route{}, common + "service_id uris methods remote_addrs vars priority wide_priority timeout plugins enable_websocket status plugin_config_id",
			"hosts upstream upstream_id listener_ids",
		},
		{&musterv1.PluginConfig{}, common + "plugins", ""},
		{&musterv1.GlobalRule{}, common + "plugins", ""},
		{
			&musterv1.Upstream{}, common + "type hash_on key retries retry_timeout retry_statuses timeout keepalive_pool checks",
			"nodes service_name discovery_type discovery_args scheme pass_host upstream_host tls",
		},
		{&musterv1.Checks{}, "active passive", ""},
		{&musterv1.ActiveCheck{}, "type timeout concurrency http_path https_verify_certificate req_headers healthy unhealthy", "host port"},
	} {
		fields := m.message.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			if f := fields.Get(i); !slices.Contains(strings.Fields(m.copied+" "+m.kept), string(f.Name())) {
				t.Errorf("%s is new: if it names an address or a secret, make the localizer keep the target's; then list it here", f.FullName())
			}
		}
	}
}

func TestNoPluginFieldWithAnAddressOrSecretIsCopied(t *testing.T) {
	suspect := regexp.MustCompile(`(?i)(^|[^a-z])(hosts?|addr\w*|ur[il]s?|endpoints?|nodes?|brokers?|domain|discovery|issuers?|upstream|port)($|[^a-z])`)
	// These only look like addresses, are never called, or have their own treatment (upstream).
	copied := strings.Fields(`
		auth-request.upstream_headers forward-auth.upstream_headers opa.send_headers_upstream
		authz-keycloak.password_grant_token_generation_incoming_uri loki-logger.endpoint_uri
		openid-connect.token_endpoint_auth_method openid-connect.introspection_endpoint_auth_method openid-connect.claim_validator.issuer
		proxy-rewrite.uri proxy-rewrite.regex_uri redirect.uri redirect.regex_uri
		traffic-split.rules.weighted_upstreams.upstream_id traffic-split.rules.weighted_upstreams.upstream`)
	seen := map[string]bool{}
	var check func(name, path string, s *plugin.Schema)
	check = func(name, path string, s *plugin.Schema) {
		own := plugin.Set().Named(name).Environment
		if s == nil || s.Unsupported != "" || s.Ignored != "" || slices.Contains(strings.Fields(own.Needed+" "+own.Related), path) {
			seen[name+"."+path] = true
			return
		}
		last := path[strings.LastIndex(path, ".")+1:]
		address := suspect.MatchString(last) || strings.Contains(s.Description, "URL")
		if path != "" && !s.Unused && s.Type != "boolean" && (address || (s.Secret && !masked(t, name, path))) && !slices.Contains(copied, name+"."+path) && !seen[name+"."+path] {
			t.Errorf("%s.%s may hold an address or a secret: add it to the Environment of the plugin, or to the fields that are copied", name, path)
		}
		seen[name+"."+path] = true
		check(name, path, s.Items)
		for field, below := range s.Properties {
			check(name, strings.TrimPrefix(path+"."+field, "."), below)
		}
	}
	for _, p := range plugin.All() {
		for _, where := range []resource.Where{resource.WhereService, resource.WhereRoute, resource.WhereGlobalRule} {
			check(p.Name, "", p.Schemas[where])
		}
	}
	for _, p := range plugin.All() {
		name, own := p.Name, p.Environment
		for field := range strings.FieldsSeq(own.Needed + " " + own.Related) {
			if !seen[name+"."+field] {
				t.Errorf("the Environment of %s has %s, which its schema does not", name, field)
			}
		}
	}
}

// masked reports whether a listing hides the field, so that a promotion never sees its value.
func masked(t *testing.T, name, path string) bool {
	t.Helper()
	config := &structpb.Struct{}
	set(config, path, structpb.NewStringValue("value"))
	route := &musterv1.Route{Plugins: map[string]*structpb.Struct{name: config}}
	return resource.HasMask(resource.Redact(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}}))
}
