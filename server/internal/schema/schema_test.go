package schema

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// offers reports whether a schema has a path such as `routes.methods="GET"`.
func offers(s *musterv1.GetSchemaResponse, path string) bool {
	path, choice, chosen := strings.Cut(path, "=")
	fields, found := s.GetObjects()[0].GetFields(), &musterv1.SchemaField{}
	for name := range strings.SplitSeq(path, ".") {
		i := slices.IndexFunc(fields, func(f *musterv1.SchemaField) bool { return f.GetName() == name })
		if i < 0 {
			return false
		}
		found, fields = fields[i], nil
		if next := found.GetObject(); next != 0 {
			fields = s.GetObjects()[next].GetFields()
		} else if next := found.GetItems(); next != 0 {
			fields = s.GetObjects()[next].GetFields()
		}
	}
	return !chosen || slices.Contains(found.GetChoices(), choice)
}

func TestDescribe_OffersWhatIsAccepted(t *testing.T) {
	offered := map[string]bool{
		`services.routes.methods="PURGE"`:               true,
		`routes.status=0`:                               true,
		`services.upstream.checks.active.type="tcp"`:    true,
		`services.upstream.checks.active.type="scheme"`: false,
		`services.id="-"`:                               false,
		`services.create_time`:                          false,
		`upstreams.discovery_type="consul"`:             true,
		`upstreams.discovery_type="kubernetes"`:         false,
		`services.upstream.service_name`:                true,
		`stream_routes.upstream.discovery_args`:         true,
		`routes.plugins.traffic-split.rules.weighted_upstreams.upstream.discovery_type`: true,
		`routes.wide_priority`:                                                 false,
		`settings.charset`:                                                     true,
		`ssls.certificates.certificate`:                                        true,
		`consumers.credentials.type="key-auth"`:                                true,
		`consumers.credentials.type="cors"`:                                    false,
		`consumers.credentials.config.key-auth.key`:                            true,
		`routes.plugins.key-auth.key`:                                          false,
		`routes.plugins.key-auth.hide_credentials=true`:                        true,
		`routes.plugins.limit-count.policy="local"`:                            true,
		`routes.plugins.traffic-split.rules.match.vars`:                        true,
		`routes.plugins.affinity-cookie`:                                       true,
		`routes.plugins.fault-injection.abort.headers`:                         true,
		`routes.plugins.real-ip.recursive=true`:                                true,
		`plugin_metadata.prometheus`:                                           true,
		`routes.plugins.opa.with_route`:                                        true,
		`routes.plugins.limit-count.window_type="sliding"`:                     true,
		`global_rules.opa.with_route`:                                          false,
		`routes.plugins.traffic-split.rules.weighted_upstreams.upstream.nodes`: true,
		`routes.plugins.acl`:                                                   false,
		`routes.plugins.cors._meta.disable=true`:                               true,
		`routes.plugins.cors._meta.filter`:                                     true,
		`routes.plugins.cors._meta.priority`:                                   false,
		`routes.plugins.cors._meta.error_response`:                             false,
		`global_rules.cors._meta.filter`:                                       false,
		`global_rules.redirect.http_to_https`:                                  true,
		`global_rules.redirect.uri`:                                            false,
		`global_rules.mocking`:                                                 false,
		`stream_routes.plugins.ip-restriction.whitelist`:                       true,
		`stream_routes.plugins.cors`:                                           false,
		`plugin_metadata.file-logger.log_format`:                               true,
		`consumer_groups.plugins.limit-count.rejected_msg`:                     true,
		`routes.plugins.ip-restriction.response_code`:                          true,
		`routes.plugins.hmac-auth.allowed_algorithms="sha512"`:                 false,
	}
	s := describe(plugin.Set())
	for path, want := range offered {
		if got := offers(s, path); got != want {
			t.Errorf("offers %s: %t", path, got)
		}
	}
}

func TestDescribe_EveryExampleIsValidAtItsPlace(t *testing.T) {
	const upstream = `upstream: {nodes: [{host: 10.0.0.1, port: 80}]}`
	files := map[string]string{
		"service":         `services: [{id: a, ` + upstream + `, plugins: %s}]`,
		"route":           `routes: [{id: a, uris: [/], ` + upstream + `, plugins: %s}]`,
		"stream_route":    `stream_routes: [{id: a, server_port: 1, ` + upstream + `, plugins: %s}]`,
		"plugin_config":   `plugin_configs: [{id: a, plugins: %s}]`,
		"consumer":        `consumers: [{username: a, plugins: %s}]`,
		"consumer_group":  `consumer_groups: [{id: a, plugins: %s}]`,
		"credential":      `credentials: [{id: a, consumer: a, plugins: %s}]`,
		"global_rule":     `global_rules: %s`,
		"plugin_metadata": `plugin_metadata: %s`,
	}
	s, places := describe(plugin.Set()), 0
	for _, o := range s.GetObjects() {
		if o.GetPluginsOf() == "" {
			continue
		}
		places++
		for _, f := range o.GetFields() {
			text := fmt.Sprintf(files[o.GetPluginsOf()], `{`+f.GetName()+`: `+f.GetExample()+`}`)
			file, problems := resource.DecodeFile("example", []byte(text))
			if len(problems) > 0 || !json.Valid([]byte(f.GetExample())) {
				t.Errorf("%s: %v", text, problems)
				continue
			}
			refused, _ := resource.Validator{Plugins: plugin.Set()}.File(file).Warnings()
			if len(refused) > 0 {
				t.Errorf("%s: %v", text, refused)
			}
		}
	}
	if places != len(files) || len(s.GetPlugins()) != len(plugin.All()) {
		t.Errorf("%d plugins at %d places", len(s.GetPlugins()), places)
	}
}

// further has one more plugin than muster.
type further struct{ *plugin.Plugins }

func (f further) All() []plugin.Plugin {
	colour := &plugin.Schema{Type: "string", Enum: []any{"red"}}
	schemas := plugin.Schemas{resource.WhereRoute: {Type: "object", Properties: map[string]*plugin.Schema{"colour": colour}}}
	return append(slices.Clone(f.Plugins.All()), plugin.Plugin{Name: "paint", Schemas: schemas})
}

func TestDescribe_HasThePluginsOfTheServer(t *testing.T) {
	if s := describe(further{plugin.Set()}); !offers(s, `routes.plugins.paint.colour="red"`) || offers(s, "services.plugins.paint") {
		t.Error("the further plugin is missing on routes, or offered on services")
	}
	if s := describe(nil); !offers(s, "credentials.type") || len(s.GetPlugins()) > 0 {
		t.Errorf("without plugins: %v", s)
	}
}
