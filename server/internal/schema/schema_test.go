package schema

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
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

func TestDescribe_OffersWhatTheLevelAccepts(t *testing.T) {
	const never = level.Newest + 1
	since := map[string]level.Level{
		`services.routes.methods="PURGE"`:               level.Oldest,
		`routes.status=0`:                               level.Oldest,
		`services.upstream.checks.active.type="tcp"`:    level.Oldest,
		`services.upstream.checks.active.type="scheme"`: never,
		`services.id="-"`:                               never,
		`services.create_time`:                          never,
		`upstreams.discovery_type="consul"`:             6,
		`upstreams.discovery_type="kubernetes"`:         never,
		`services.upstream.service_name`:                6,
		`stream_routes.upstream.discovery_args`:         6,
		`routes.plugins.traffic-split.rules.weighted_upstreams.upstream.discovery_type`: 6,
		`routes.wide_priority`:                                                 never,
		`settings.charset`:                                                     level.Oldest, // an opt-out
		`ssls.certificates.certificate`:                                        level.Oldest,
		`consumers.credentials.type="key-auth"`:                                level.Oldest,
		`consumers.credentials.type="cors"`:                                    never,
		`consumers.credentials.config.key-auth.key`:                            level.Oldest,
		`routes.plugins.key-auth.key`:                                          never,
		`routes.plugins.key-auth.hide_credentials=true`:                        level.Oldest,
		`routes.plugins.limit-count.policy="local"`:                            level.Oldest,
		`routes.plugins.traffic-split.rules.match.vars`:                        level.Oldest,
		`routes.plugins.affinity-cookie`:                                       4,
		`routes.plugins.fault-injection.abort.headers`:                         5,
		`routes.plugins.real-ip.recursive=true`:                                5,
		`plugin_metadata.prometheus`:                                           5,
		`routes.plugins.opa.with_route`:                                        level.Oldest,
		`routes.plugins.limit-count.window_type="sliding"`:                     level.Oldest,
		`global_rules.opa.with_route`:                                          never,
		`routes.plugins.traffic-split.rules.weighted_upstreams.upstream.nodes`: level.Oldest,
		`routes.plugins.acl`:                                                   never,
		`routes.plugins.cors._meta.disable=true`:                               level.Oldest,
		`routes.plugins.cors._meta.filter`:                                     level.Oldest,
		`routes.plugins.cors._meta.priority`:                                   never,
		`routes.plugins.cors._meta.error_response`:                             never,
		`global_rules.cors._meta.filter`:                                       never,
		`global_rules.redirect.http_to_https`:                                  6,
		`global_rules.redirect.uri`:                                            never,
		`global_rules.mocking`:                                                 never,
		`stream_routes.plugins.ip-restriction.whitelist`:                       level.Oldest,
		`stream_routes.plugins.cors`:                                           never,
		`plugin_metadata.file-logger.log_format`:                               level.Oldest,
		`consumer_groups.plugins.limit-count.rejected_msg`:                     4,
		`routes.plugins.ip-restriction.response_code`:                          level.Oldest,
		`routes.plugins.hmac-auth.allowed_algorithms="sha512"`:                 never,
	}
	for l := level.Oldest; l <= level.Newest; l++ {
		s := describe(plugin.Set(), l)
		for path, first := range since {
			if got := offers(s, path); got != (l >= first) {
				t.Errorf("level %d offers %s: %t", l, path, got)
			}
		}
	}
}

func TestDescribe_EveryExampleIsValidAtItsPlaceAndLevel(t *testing.T) {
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
	for l := level.Oldest; l <= level.Newest; l++ {
		s, places := describe(plugin.Set(), l), 0
		for _, o := range s.GetObjects() {
			if o.GetPluginsOf() == "" {
				continue
			}
			places++
			for _, f := range o.GetFields() {
				text := fmt.Sprintf(files[o.GetPluginsOf()], `{`+f.GetName()+`: `+f.GetExample()+`}`)
				file, problems := resource.DecodeFile("example", []byte(text))
				if len(problems) > 0 || !json.Valid([]byte(f.GetExample())) {
					t.Errorf("level %d: %s: %v", l, text, problems)
					continue
				}
				refused, _ := resource.Validator{Plugins: plugin.Set()}.File(file).Warnings()
				if lacked := l.GroupLacks(file.Resources[0]); len(refused) > 0 || lacked != "" {
					t.Errorf("level %d: %s: %v %s", l, text, refused, lacked)
				}
			}
		}
		if places != len(files) || (l == level.Newest && len(s.GetPlugins()) != len(plugin.All())) {
			t.Errorf("level %d has %d plugins at %d places", l, len(s.GetPlugins()), places)
		}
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
	if s := describe(further{plugin.Set()}, level.Newest); !offers(s, `routes.plugins.paint.colour="red"`) || offers(s, "services.plugins.paint") {
		t.Error("the further plugin is missing on routes, or offered on services")
	}
	if s := describe(nil, level.Newest); !offers(s, "credentials.type") || len(s.GetPlugins()) > 0 {
		t.Errorf("without plugins: %v", s)
	}
}
