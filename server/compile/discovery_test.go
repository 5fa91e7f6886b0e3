package compile_test

import (
	"slices"
	"strings"
	"testing"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func compileDiscovery(t *testing.T, text string) (secrets []string, problems string) {
	t.Helper()
	view, _ := commitText(t, "in.yaml", []byte(text))
	_, delta, found := compile.Full(view)
	for _, r := range delta.Upsert {
		if strings.HasPrefix(r.Name, wire.ExtensionSecrets+"discovery/") {
			secrets = append(secrets, r.Name)
		}
	}
	for _, p := range found {
		problems += p.String()
	}
	return secrets, problems
}

func TestDiscovery_VerifiesOnlyWithAName(t *testing.T) {
	for fields, refused := range map[string]bool{
		"scheme: https, pass_host: node, tls: {verify: true}":                            true,
		"scheme: grpcs, pass_host: node, tls: {verify: true}":                            true,
		"scheme: tls, tls: {verify: true}":                                               true,
		"scheme: https, pass_host: node, tls: {verify: false}":                           false,
		"scheme: https, tls: {verify: true}":                                             false, // for the request's Host
		"scheme: https, pass_host: node, tls: {verify: true, sni: a.example}":            false,
		"scheme: tls, tls: {verify: true, subject_alt_names: [a.example]}":               false,
		"scheme: tls, pass_host: rewrite, upstream_host: a.example, tls: {verify: true}": false,
	} {
		secrets, problems := compileDiscovery(t, "upstreams: [{id: u, discovery_type: consul, service_name: a, "+fields+"}]")
		if strings.Contains(problems, "tls.verify") != refused || (len(secrets) == 0) != refused {
			t.Errorf("%s: secrets %v, problems %q", fields, secrets, problems)
		}
	}
}

func TestDiscovery_IDFollowsTheQuery(t *testing.T) {
	idOf := func(fields string) []string {
		secrets, _ := compileDiscovery(t, "upstreams: [{id: u, discovery_type: nacos, "+fields+"}]")
		return secrets
	}
	first := idOf("service_name: a")
	for fields, same := range map[string]bool{
		"service_name: a, retries: 1, type: least_conn": true,
		"service_name: b": false,
		"service_name: a, discovery_args: {namespace_id: n}": false,
		"service_name: a, discovery_args: {group_name: g}":   false,
		"service_name: a, scheme: grpc":                      false,
		"service_name: a, pass_host: node":                   false,
	} {
		if id := idOf(fields); len(id) != 1 || slices.Equal(id, first) != same {
			t.Errorf("%s has %v, and the first %v", fields, id, first)
		}
	}
}

func TestDiscovery_WorksInEveryKindOfUpstream(t *testing.T) {
	const upstream = "{discovery_type: dns, service_name: a.example}"
	for _, text := range []string{
		"routes: [{id: r, uri: /, upstream: " + upstream + "}]",
		"stream_routes: [{id: r, server_port: 9000, upstream: {scheme: tcp, " + upstream[1:] + "}]",
		"routes: [{id: r, uri: /, upstream: {nodes: []}, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream: " + upstream + "}]}]}}}]",
	} {
		if secrets, problems := compileDiscovery(t, text); len(secrets) != 1 || problems != "" {
			t.Errorf("%s: %v, %q", text, secrets, problems)
		}
	}
}

// A data plane of 0.7 needs the rules.
func TestDiscovery_SendsTheRules(t *testing.T) {
	secretOf := func(registryType string) (name string, config []byte) {
		view, _ := commitText(t, "in.yaml", []byte("upstreams: [{id: u, service_name: a, discovery_type: "+registryType+"}]"))
		_, delta, _ := compile.Full(view)
		for _, r := range delta.Upsert {
			if secret := (&tlsv3.Secret{}); strings.HasPrefix(r.Name, wire.ExtensionSecrets+"discovery/") && proto.Unmarshal(r.Body, secret) == nil {
				return r.Name, []byte(secret.GetGenericSecret().GetSecret().GetInlineString())
			}
		}
		return "", nil
	}
	for registryType, rules := range map[string]discovery.Rules{"consul": {BelieveEmpty: true}, "eureka": {BelieveEmpty: true, IgnoreOverride: true}} {
		var config assignment.Config
		name, text := secretOf(registryType)
		if err := pluginconfig.Decode(text, nil, &config); err != nil || config.Rules != rules {
			t.Errorf("%s has %s: %v", name, text, err)
		}
	}
}
