package promote_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/promote"
	"github.com/musterhq/muster/resource"
)

func TestPlan_WarnsIfADeletedRoutesRequestsMayGoToAnOpenOne(t *testing.T) {
	group := func(routes string) promote.Objects {
		file, problems := resource.DecodeFile("routes.yaml", []byte("routes: ["+routes+"]"))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		objects := promote.Objects{}
		for _, r := range file.Resources {
			objects[resource.KeyOf(r)] = r
		}
		return objects
	}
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
		other := "{id: other, " + fields + "}"
		p := promote.Request{Source: group(other), Target: group(deleted + "," + other), Delete: true, Name: resource.Key.String}.Plan()
		if got := len(p.Problems) == 1 && strings.Contains(p.Problems[0].Message, "route/other"); got != warns || len(p.Deletions) != 1 {
			t.Errorf("%s: the deletions %v have the problems %v", fields, p.Deletions, p.Problems)
		}
	}
}
