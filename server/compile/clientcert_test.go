package compile

import (
	"fmt"
	"regexp"
	"slices"
	"testing"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"

	"github.com/musterhq/muster/resource"
)

// matches says whether a permission that clientCertificates makes holds for a host.
func matches(p *rbacconfigv3.Permission, host string) bool {
	switch r := p.GetRule().(type) {
	case *rbacconfigv3.Permission_Header:
		return regexp.MustCompile("^(?:" + r.Header.GetStringMatch().GetSafeRegex().GetRegex() + ")$").MatchString(host)
	case *rbacconfigv3.Permission_AndRules:
		return !slices.ContainsFunc(r.AndRules.GetRules(), func(p *rbacconfigv3.Permission) bool { return !matches(p, host) })
	case *rbacconfigv3.Permission_OrRules:
		return slices.ContainsFunc(r.OrRules.GetRules(), func(p *rbacconfigv3.Permission) bool { return matches(p, host) })
	case *rbacconfigv3.Permission_NotRule:
		return !matches(r.NotRule, host)
	}
	panic("unexpected")
}

func TestClientCertificates_MostSpecificServerName(t *testing.T) {
	owner := func(id string) resource.Key { return resource.Key{ID: id} }
	owners := map[string]resource.Key{
		"a.test": owner("mine"), "*.w.test": owner("mine"), "deep.x.w.test": owner("mine"),
		"own.w.test": owner("other"), "*.x.w.test": owner("other"), "b.test": owner("other"), "xw.test": owner("other"),
	}
	for host, want := range map[string]bool{
		"a.test": true, "q.w.test": true, "q.r.w.test": true, "deep.x.w.test": true,
		"own.w.test": false, "q.x.w.test": false, "b.test": false, "w.test": false, "xw.test": false, "a.test.": true, "a.test:x": true, "a.test:8443": true, "own.w.test:8443": false,
		"a.test,b.test": true, "b.test,a.test": true, "q.w.test,q.x.w.test": true,
	} {
		got := false
		for _, name := range []string{"a.test", "*.w.test", "deep.x.w.test"} {
			got = got || matches(hostsExcept(name, othersBelow(name, owners)), host)
		}
		if got != want {
			t.Errorf("%s: %v, want %v", host, got, want)
		}
	}
}

func TestSecuredNames_Hosts(t *testing.T) {
	names := securedNames{"*.wild.test": true, "*.pub.wild.test": false, "in.pub.wild.test": true, "own.wild.test": false, "open.test": false}
	for i := range 10 * namesPerRegex {
		names[fmt.Sprintf("*.t%d.test", i)] = true
	}
	rules := names.hosts(&meter{})
	if len(rules) != 12 {
		t.Errorf("%d rules, want one for the wildcard with exceptions and 11 for the other names", len(rules))
	}
	for host, want := range map[string]bool{
		"a.wild.test": true, "a.pub.wild.test": false, "a.pub.wild.test:80": false, "in.pub.wild.test": true, "own.wild.test": false,
		"open.test": false, "a.t7.test": true, "t7.test": false, "a.wild.test:.pub.wild.test": true, "a.wild.test@a.pub.wild.test": true,
	} {
		if got := matches(anyRule(rules), host); got != want {
			t.Errorf("%s: refused %v, want %v", host, got, want)
		}
	}
}
