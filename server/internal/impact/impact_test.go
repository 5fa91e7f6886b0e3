package impact_test

import (
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
)

const objects = `
upstreams: [{id: u, nodes: []}, {id: db, nodes: []}], plugin_configs: [{id: p, plugins: {ip-restriction: {whitelist: [10.0.0.1]}}}],
services: [{id: s, name: shop, upstream_id: u, plugins: {key-auth: {}}}],
routes: [{id: "1", name: cart, uri: /cart/*, service_id: s}, {id: "2", uri: /two, upstream_id: u}, {id: "3", uri: /three, plugin_config_id: p}],
stream_routes: [{id: "4", upstream_id: db, remote_addr: 10.0.0.1}],
ssls: [{id: tls, snis: [a.test], client: {ca: ca}}], global_rules: {ua-restriction: {denylist: [bot]}}`

// change returns the difference that some puts make, after deletions that are written before them, such as -route/a.
func change(t *testing.T, objects, text string) impact.Difference {
	t.Helper()
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	g, _ := st.Group("g")
	var d impact.Difference
	for _, text := range []string{objects, text} {
		cmd := &musterv1.CommitCommand{}
		for strings.HasPrefix(text, "-") {
			var word string
			word, text, _ = strings.Cut(text[1:], " ")
			key, _ := resource.ParseKey(word)
			cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
		}
		if text != "" {
			file, problems := resource.Decoder{}.File("test.yaml", []byte("{"+text+"}"))
			if len(problems) > 0 {
				t.Fatal(problems)
			}
			for _, r := range file.Resources {
				describe(r.GetCustomPlugin())
				cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
			}
		}
		after, err := state.Preview(g, cmd, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		d, g = impact.Difference{Before: g.View(), After: after.Group.View(), Changes: after.Changes}, after.Group
	}
	return d
}

func TestTraffic(t *testing.T) {
	for text, want := range map[string]string{ // changed, added, deleted, takes, renamed, wide, guarded, all guarded
		`routes: [{id: "2", name: new, uri: /two, upstream_id: u}]`:                     "{[new] [] [] map[] map[2:new] false map[] false}",
		`services: [{id: s, name: store, upstream_id: u, plugins: {key-auth: {}}}]`:     "{[store/cart] [] [] map[] map[shop/cart:store/cart] false map[] false}",
		`upstreams: [{id: u, name: changed, nodes: []}]`:                                "{[2 shop/cart] [] [] map[] map[] false map[] false}",
		`upstreams: [{id: db, name: changed, nodes: []}]`:                               "{[4] [] [] map[] map[] false map[] false}",
		`upstreams: [{id: unused, nodes: []}]`:                                          "{[] [] [] map[] map[] false map[] false}",
		`plugin_configs: [{id: p, plugins: {ip-restriction: {whitelist: [10.0.0.2]}}}]`: "{[3] [] [] map[] map[] false map[3:true] false}",
		`global_rules: {cors: {}}`:                                                      "{[] [] [] map[] map[] true map[] false}",
		`global_rules: {key-auth: {}}`:                                                  "{[] [] [] map[] map[] true map[] true}",
		`routes: [{id: new, uri: /new}]`:                                                "{[] [new] [] map[] map[] false map[] false}",
		`routes: [{id: new, uri: /*}]`:                                                  "{[] [new] [] map[] map[] false map[] false}",
		`routes: [{id: new, uri: /cart/new}]`:                                           "{[new] [] [] map[new:[shop/cart]] map[] false map[new:true] false}",
		`-route/2 routes: [{id: new, uri: /t*}]`:                                        "{[new] [] [2] map[new:[2]] map[] false map[] false}",
		`stream_routes: [{id: new, upstream_id: db}]`:                                   "{[new] [] [] map[] map[] false map[] false}",
		`-service/s`: "{[] [] [shop/cart] map[] map[] false map[] false}",
	} {
		if got := fmt.Sprint(change(t, objects, text).Traffic()); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func TestLostGuards(t *testing.T) {
	for text, want := range map[string]string{
		`services: [{id: s, name: shop, upstream_id: u}]`:                                                 "route/1 is no longer restricted by key-auth",
		`services: [{id: s, name: shop, upstream_id: u}], global_rules: {key-auth: {}}`:                   "",
		`services: [{id: s, upstream_id: u, plugins: {multi-auth: {auth_plugins: [{key-auth: {}}]}}}]`:    "",
		`routes: [{id: "1", uri: /cart/*, service_id: s, plugins: {key-auth: {_meta: {disable: true}}}}]`: "route/1 is no longer restricted by key-auth",
		`routes: [{id: "3", uri: /three}]`:                                                                "route/3 is no longer restricted by ip-restriction",
		`plugin_configs: [{id: p, plugins: {ip-restriction: {whitelist: [10.0.0.2]}}}]`:                   "",
		`stream_routes: [{id: "4", upstream_id: db}]`:                                                     "stream_route/4 is no longer restricted by remote_addr",
		`ssls: [{id: tls, snis: [a.test]}]`:                                                               "ssl/tls is no longer restricted by client.ca",
		`-global_rule/ua-restriction`:                                                                     "global_rule/ua-restriction no longer restricts all routes by ua-restriction",
		`-route/3 routes: [{id: "2", uri: /*}]`:                                                           "route/3 is deleted, and its requests may go to route/2, which is not restricted by ip-restriction",
		`-route/3`:                                                                                        "",
		`-route/3 routes: [{id: new, uri: /three}]`:                                                       "route/new takes the requests of a deleted route, but is not restricted by ip-restriction",
		`-route/3 routes: [{id: new, uri: /three, plugin_config_id: p}, {id: other, uri: /other}]`:        "",
	} {
		var got []string
		for _, p := range change(t, objects, text).LostGuards() {
			got = append(got, p.Object.String()+" "+p.Message)
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%s:\ngot  %q\nwant %s", text, got, want)
		}
	}
}

func TestLostGuards_ADeletedRoutesRequestsMayGoToAnOpenOne(t *testing.T) {
	const deleted = "{id: admin, hosts: [a.shop.test], uris: ['/admin/:page'], plugins: {key-auth: {}}}"
	for fields, warns := range map[string]bool{
		"uris: [/*]":                            true,
		"uris: [/admin/users]":                  true,
		"uris: ['/:any/users']":                 true,
		"uris: [/*], hosts: ['*.shop.test']":    true,
		"uris: [/*], hosts: [b.shop.test]":      false,
		"uris: [/admin, /cart/*]":               false,
		"uris: [/*], status: 0":                 false,
		"uris: [/*], plugins: {key-auth: {}}":   false,
		"uris: [/*], plugins: {basic-auth: {}}": true,
	} {
		lost := change(t, "routes: ["+deleted+", {id: other, "+fields+"}]", "-route/admin").LostGuards()
		if got := len(lost) == 1 && strings.Contains(lost[0].Message, "route/other"); got != warns {
			t.Errorf("%s: %v", fields, lost)
		}
	}
}

func TestBypasses(t *testing.T) {
	for text, want := range map[string]int{
		`routes: [{id: new, uri: /cart/new}]`:                1,
		`routes: [{id: "2", uri: /cart/two}]`:                1,
		`routes: [{id: new, uri: /cart/new, service_id: s}]`: 0,
		`routes: [{id: new, uri: /*}]`:                       0,
	} {
		if got := change(t, objects, text).Bypasses(); len(got) != want || (want > 0 && got[0].Message != "may take requests from route/1, but is not restricted by key-auth") {
			t.Errorf("%s: %v", text, got)
		}
	}
}
