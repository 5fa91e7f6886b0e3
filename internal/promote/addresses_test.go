package promote_test

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestPromote_ReplacesTheSourcesAddresses(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
	group := func(hosts, fields string) promote.Objects {
		r, _, problems := resource.DecodeObject(key.Kind, fmt.Appendf(nil, "{id: r, uris: [/], hosts: [%s], %s}", hosts, fields))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		return promote.Objects{key: r}
	}
	const staging, production = "shop.stage.test, '*.preview.test'", "shop.test"
	referers := func(list string) string { return "plugins: {referer-restriction: {whitelist: [" + list + "]}}" }
	origins := func(list string) string { return "plugins: {cors: {allow_origins: '" + list + "'}}" }
	redirect := func(uri string) string { return "plugins: {redirect: {uri: '" + uri + "'}}" }
	checked := func(scheme, kind string) string {
		return "upstream: {scheme: " + scheme + ", nodes: [{host: " + scheme + ".node, port: 1}], checks: {active: {type: " + kind + "}}}"
	}
	for name, c := range map[string]struct{ source, target, want string }{ // no want means a refusal
		"an item is added":     {referers("new.test, shop.stage.test, partner.test"), referers("shop.test, partner.test"), referers("new.test, shop.test, partner.test")},
		"an item is removed":   {origins("https://a.test,https://shop.stage.test"), origins("https://old.test, https://shop.test"), origins("https://a.test,https://shop.test")},
		"one other item":       {referers("a.test, shop.stage.test"), referers("www.test, a.test"), referers("a.test, www.test")},
		"ambiguous items":      {referers("a.test, shop.stage.test"), referers("www.test, old.test"), ""},
		"a port":               {redirect("https://shop.stage.test:8443/x"), redirect("https://shop.test/x"), redirect("https://shop.test/x")},
		"a wildcard":           {redirect("https://a.b.preview.test/"), "desc: none", ""},
		"another host":         {redirect("https://stage.test/"), "desc: none", redirect("https://stage.test/")},
		"a condition":          {"vars: [[http_host, '~=', shop.stage.test]]", "vars: [[http_host, ==, shop.test]]", "vars: [[http_host, '~=', shop.test]]"},
		"a new condition":      {"vars: [[http_host, ==, shop.stage.test]]", "desc: none", ""},
		"the port of probes":   {checked("https", "https, port: 9443"), checked("https", "http, port: 9000"), checked("https", "http, port: 9000")},
		"the scheme of probes": {checked("https", "https"), checked("http", "http"), checked("http", "http")},
	} {
		puts, problems := promoteOne(key, group(staging, c.source), group(production, c.target), nil)
		if refused := len(problems) > 0; refused != (c.want == "") || (!refused && !proto.Equal(puts[0], group(production, c.want)[key])) {
			t.Errorf("%s: got %v and the problems %v", name, puts[0], problems)
		}
	}
}
