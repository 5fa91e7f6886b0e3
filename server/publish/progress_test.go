package publish

import (
	"testing"

	"github.com/musterhq/muster/internal/testwait"
)

func TestPublished_FollowsTheStore(t *testing.T) {
	p := newHarness(t)
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1))), createGroup("gone", 0))
	first := p.store.State()
	if p.pub.Published(first) {
		t.Fatal("nothing was published yet")
	}
	p.apply(commit("g", put(serviceOf("a", 2))), deleteGroup("gone"))
	p.run()
	p.ready()
	testwait.Until(t, "a newer state covers the first", func() bool { return p.pub.Published(first) })
}
