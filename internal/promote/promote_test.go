package promote_test

import (
	"testing"

	"github.com/musterhq/muster/internal/promote"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestPromote_MatchesUpstreamsWithoutAnIDByName(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: "shop"}
	group := func(domain string, names ...string) promote.Objects {
		s := &musterv1.Service{Id: key.ID}
		for _, name := range names {
			s.Upstreams = append(s.Upstreams, &musterv1.Upstream{Name: name, Nodes: []*musterv1.Node{{Host: name + domain}}})
		}
		return promote.Objects{key: {Kind: &musterv1.Resource_Service{Service: s}}}
	}
	puts, problems := promote.Promote([]resource.Key{key}, group(".staging", "green", "red"), group(".production", "blue", "green"), nil)
	if got := puts[0].GetService().GetUpstreams()[0].GetNodes()[0].GetHost(); got != "green.production" {
		t.Errorf("green got the node %s", got)
	}
	if len(problems) != 1 || problems[0].Path != "upstreams[1].nodes" {
		t.Errorf("the target lacks red, but the problems are %v", problems)
	}
}
