package closed_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// objects parses lines such as `route "id":"r"`.
func objects(t *testing.T, lines ...string) (all []*musterv1.Resource) {
	t.Helper()
	for _, line := range lines {
		kind, fields, _ := strings.Cut(line, " ")
		all = append(all, object(t, kind, fields))
	}
	return all
}

func partial(files, stored []*musterv1.Resource) closed.Partial {
	p := closed.Partial{Resources: files, Places: map[resource.Key]resource.Positions{}, Held: map[resource.Key]*musterv1.StoredResource{}}
	for _, r := range files {
		p.Places[resource.KeyOf(r)] = resource.Positions{}
	}
	for _, r := range stored {
		p.Held[resource.KeyOf(r)] = &musterv1.StoredResource{Resource: r}
	}
	return p
}

func TestPartial_Unread(t *testing.T) {
	const guard = "plugins: {key-auth: {}}"
	for _, c := range []struct {
		name, file, want string
		priority         int32 // of the route afterwards
	}{
		{name: "a syntax error", file: "routes: [{", want: closed.Unidentified},
		{name: "any field of a global rule", file: "global_rules: [{id: g, odd: 1, plugins: {cors: {}}}]", want: closed.GuardsAll},
		{name: "an unknown field of a certificate", file: "ssls: [{id: s, snis: [a.test], clinet: {}}]", want: closed.MayGuard},
		{name: "the clients of a certificate", file: "ssls: [{id: s, snis: [a.test], client: 1}]", want: closed.MayGuard},
		{name: "an upstream", file: "upstreams: [{id: u, odd: 1}]"},
		{name: "unreadable hosts", file: "routes: [{id: r, uris: [/a], hosts: {a: b}}]", want: closed.UnknownMatch},
		{name: "misspelt hosts", file: "routes: [{id: r, uris: [/a], hostss: [a.test]}]", want: closed.UnknownMatch},
		{name: "misspelt paths of an open route", file: "routes: [{id: r, uris: [/a], uriss: [/b]}]"},
		{name: "misspelt paths of a guarded route", file: "routes: [{id: r, uris: [/a], uriss: [/b], " + guard + "}]", want: closed.UnknownMatch},
		{name: "a strange field of an open route", file: "routes: [{id: r, uris: [/a], zzzzzzzz: 1, priority: 4}]", priority: 5},
		{name: "a strange field at the highest priority", file: "routes: [{id: r, uris: [/a], zzzzzzzz: 1, priority: 2147483647}]", priority: 2147483647},
		{name: "a strange field of a guarded route", file: "routes: [{id: r, uris: [/a], zzzzzzzz: 1, " + guard + "}]", want: closed.UnknownMatch},
		{name: "a strange field, and a plugin config", file: "routes: [{id: r, uris: [/a], zzzzzzzz: 1, plugin_config_id: c}]", want: closed.UnknownMatch},
		{name: "a strange field, and a service elsewhere", file: "routes: [{id: r, uris: [/a], zzzzzzzz: 1, service_id: s}]", want: closed.UnknownMatch},
		{name: "a strange field of an open service", file: "services: [{id: s, zzzzzzzz: 1, routes: [{id: r, uris: [/a]}]}]"},
		{name: "a strange field of a service with a guarded route", file: "services: [{id: s, zzzzzzzz: 1, routes: [{id: r, uris: [/a], " + guard + "}]}]", want: closed.UnknownMatch},
		{name: "a Lua condition of a guarded route", file: "routes: [{id: r, uris: [/a], filter_func: f, " + guard + "}]", priority: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			file, problems := resource.Decoder{All: true}.File("a.yaml", []byte(c.file))
			if len(problems) == 0 {
				t.Fatal("the file has no problem")
			}
			var p closed.Partial
			if file != nil {
				p = partial(file.Resources, nil)
				for key := range p.Places {
					p.Places[key] = file.Positions
				}
			}
			if _, why := p.Unread(problems); why != c.want {
				t.Errorf("got %q, want %q, for %v", why, c.want, problems)
			}
			for _, r := range p.Resources {
				if got := r.GetRoute().GetPriority(); r.GetRoute() != nil && got != c.priority {
					t.Errorf("priority %d, want %d", got, c.priority)
				}
			}
		})
	}
}

func TestPartial_Indispensable(t *testing.T) {
	const (
		guard    = `,"plugins":{"key-auth":{}}`
		listener = `listener "id":"l"`
		tcp      = `service "id":"s","type":"stream"`
		stream   = `stream_route "id":"a"`
		other    = `stream_route "id":"b"`
		route    = `route "id":"r","uris":["/a"],"service_id":"orders"`
	)
	type list = []string
	for _, c := range []struct {
		name          string
		files, stored list // the first object of the files is skipped
		path          string
		closed        bool
		dependent     bool // whether it is skipped because of another object
		want          string
	}{
		{name: "a global guard", files: list{`global_rule "id":"g"` + guard}, want: closed.GuardsAll},
		{name: "a global rule without plugins", files: list{`global_rule "id":"g"`}, want: closed.GuardsAll},
		{name: "a harmless global rule", files: list{`global_rule "id":"g","plugins":{"request-id":{}}`}},
		{name: "settings", files: list{`settings `}, want: closed.MayGuard},
		{name: "an xDS resource", files: list{`xds_resource "id":"x"`}, want: closed.MayGuard},
		{name: "a certificate", files: list{`ssl "id":"s"`}},
		{name: "a certificate that verifies clients", files: list{`ssl "id":"s","client":{}`}, want: closed.MayGuard},
		{name: "metadata of a guard", files: list{`plugin_metadata "id":"key-auth"`}, want: closed.MayGuard},
		{name: "other metadata", files: list{`plugin_metadata "id":"request-id"`}},
		{name: "a new listener", files: list{listener}},
		{name: "a stored listener", files: list{listener}, stored: list{listener}, want: closed.MayGuard},
		{name: "a new stream service", files: list{tcp}},
		{name: "a stored stream service", files: list{tcp}, stored: list{tcp}, want: closed.MayGuard},
		{name: "a dependent stream service", files: list{tcp}, stored: list{tcp}, dependent: true},
		{name: "a dependent stream service with a guard", files: list{tcp + guard}, stored: list{tcp}, dependent: true, want: closed.MayGuard},
		{name: "the only stream route", files: list{stream}},
		{name: "a stream route whose stored version stays", files: list{stream}, stored: list{stream}, want: closed.OtherStream},
		{name: "a stream route that is left out", files: list{stream, other}, want: closed.OtherStream},
		{name: "a closed stream route", files: list{stream, other}, closed: true},
		{name: "a widened stream route", files: list{stream}, stored: list{other}, closed: true, path: "sni", want: closed.OtherStream},
		{name: "a widened stream route replaces itself", files: list{stream}, stored: list{stream}, closed: true, path: "sni"},
		{name: "a route without paths", files: list{`route "id":"r"`}, want: closed.UnknownMatch},
		{name: "a new open route without its service", files: list{route}},
		{name: "a guarded route without its service", files: list{route + guard}, want: closed.UnknownMatch},
		{name: "a route with a plugin config without its service", files: list{route + `,"plugin_config_id":"c"`}, want: closed.UnknownMatch},
		{name: "a stored route without its service", files: list{route}, stored: list{route}, want: closed.UnknownMatch},
		{name: "a misspelt service", files: list{route}, stored: list{`service "id":"order"`}, want: closed.UnknownMatch},
		{name: "a guarded route of a stored service", files: list{route + guard}, stored: list{`service "id":"orders"`}},
		{name: "a guarded route of a declared service", files: list{route + guard, `service "id":"orders"`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := partial(objects(t, c.files...), objects(t, c.stored...))
			key := resource.KeyOf(p.Resources[0])
			action := closed.Action{Closed: c.closed, Cause: key}
			if c.dependent {
				action.Cause = resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: "u"}
			}
			if why := p.Indispensable(p.Resources[0], action, resource.Problems{{Object: action.Cause, Path: c.path}}); why != c.want {
				t.Errorf("got %q, want %q", why, c.want)
			}
		})
	}
}

func TestPartial_LeftOpen(t *testing.T) {
	const route, mocking = `route "id":"r","service_id":"s"`, `,"plugins":{"mocking":{}}`
	service := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: "s"}
	type list = []string
	for _, c := range []struct {
		name          string
		files, stored list
		moved         bool
		want          string
	}{
		{name: "a route inherits the closing plugin", stored: list{route}},
		{name: "a route replaces it", stored: list{route + mocking}, want: "route/r, whose plugins take precedence"},
		{name: "a plugin config replaces it", stored: list{route + `,"plugin_config_id":"c"`, `plugin_config "id":"c"` + mocking}, want: "route/r, whose plugins take precedence"},
		{name: "the files take the route elsewhere", files: list{`route "id":"r"`}, stored: list{route + mocking}, moved: true},
		{name: "a route of another service", stored: list{`route "id":"r","service_id":"t"` + mocking}, moved: true},
		{name: "the service gets further requests", stored: list{route}, moved: true, want: "route/r, which is not in the files"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var stored []*musterv1.StoredResource
			for _, r := range objects(t, c.stored...) {
				stored = append(stored, &musterv1.StoredResource{Resource: r})
			}
			key, why := partial(objects(t, c.files...), nil).LeftOpen(stored, map[resource.Key]bool{service: true}, map[resource.Key]bool{service: c.moved})
			if (why == "") != (c.want == "") || !strings.HasSuffix(why, c.want) || (why != "" && key != service) {
				t.Errorf("got %s: %q, want %q", key, why, c.want)
			}
		})
	}
}

func TestMoves(t *testing.T) {
	stored := object(t, "service", `"hosts":["a","b"],"listener_ids":["l"],"path_prefix":"/p"`).GetService()
	for fields, want := range map[string]bool{
		``:                     false,
		`"hosts":["b"]`:        false,
		`"hosts":["a","c"]`:    true,
		`"listener_ids":["l"]`: false,
		`"listener_ids":["m"]`: true,
		`"path_prefix":"/p"`:   false,
		`"path_prefix":"/q"`:   true,
	} {
		if got := closed.Moves(stored, object(t, "service", fields).GetService()); got != want {
			t.Errorf("%s: got %t", fields, got)
		}
	}
}
