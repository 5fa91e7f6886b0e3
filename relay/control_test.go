package relay

import (
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestControl_RelaysInACircleFindTheServer(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	l := newLink(t, c.addr())
	region := newRelay(t, "region", []string{l.addr()})
	testwait.Until(t, "the region is served", func() bool { return region.Ready() == nil })
	up := newLink(t, region.addr())
	// Each names the region first and the other as what is left.
	toTwo, toThree := newLink(t, ""), newLink(t, "")
	two := newRelay(t, "two", []string{up.addr(), toThree.addr()})
	three := newRelay(t, "three", []string{up.addr(), toTwo.addr()})
	toTwo.to(two.addr())
	toThree.to(three.addr())
	planes := []*plane{newPlane(t, "below-two", "edge", []string{two.addr()}), newPlane(t, "below-three", "edge", []string{three.addr()})}
	for _, p := range planes {
		testwait.Until(t, "it has its group", p.at(1))
	}
	up.set(true, false)
	for _, r := range []*testRelay{two, three} {
		testwait.Until(t, "it follows the other, which refuses the loop", func() bool {
			return r.groups.server() != up.addr() && r.control.Route().GetCutOff()
		})
	}
	up.set(false, false)
	rev := c.service("edge", "s", 81)
	for _, p := range planes {
		testwait.Until(t, "the change arrives", p.at(rev))
	}
}

func TestRelay_CutOffRelaySendsDataPlanesElsewhere(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	l := newLink(t, c.addr())
	cut := newRelay(t, "cut", []string{l.addr()}, func(cfg *Config) { cfg.RebalanceAfter = 300 * time.Millisecond })
	other := newRelay(t, "other", []string{c.addr()})
	testwait.Until(t, "the first relay serves", func() bool { return cut.Ready() == nil && !cut.control.Route().GetCutOff() })
	mobile := newPlane(t, "mobile", "edge", []string{cut.addr(), other.addr()})
	bound := newPlane(t, "bound", "edge", []string{cut.addr()})
	for _, p := range []*plane{mobile, bound} {
		testwait.Until(t, "it is at the first relay", func() bool { return p.at(1)() && p.Status().Server == cut.addr() })
	}
	bound.mu.Lock()
	fetched := bound.fetched
	bound.mu.Unlock()
	l.set(true, false)
	testwait.Until(t, "the one with another address has the change", mobile.at(c.service("edge", "s", 81)))
	testwait.Until(t, "the other is served on where it was", func() bool { return bound.Status().Server == cut.addr() })
	time.Sleep(time.Second) // it is not asked again
	bound.mu.Lock()
	defer bound.mu.Unlock()
	if bound.fetched != fetched || len(bound.seen) > 2 { // once more when it came back
		t.Errorf("it fetched %d resources again and was given %v", bound.fetched-fetched, bound.seen)
	}
}

func TestControl_TriesEveryUpstreamForARouteToAServer(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	links := []*link{newLink(t, c.addr()), newLink(t, c.addr()), newLink(t, c.addr())}
	a, b := newRelay(t, "a", []string{links[0].addr()}), newRelay(t, "b", []string{links[1].addr()})
	for _, r := range []*testRelay{a, b} {
		testwait.Until(t, "it serves", func() bool { return r.Ready() == nil })
	}
	leaf := newRelay(t, "leaf", []string{a.addr(), b.addr(), links[2].addr()})
	p := newPlane(t, "p", "edge", []string{leaf.addr()})
	testwait.Until(t, "it has its group", p.at(1))
	for range 2 {
		for _, l := range links[:2] {
			l.set(true, false)
		}
		testwait.Until(t, "the change comes by the third", p.at(c.service("edge", "s", 81)))
		links[2].set(true, false)
		testwait.Until(t, "there is no way", func() bool { return leaf.control.Route().GetCutOff() })
		if n := len(leaf.control.Route().GetRelays()); n != 1 {
			t.Errorf("a way that leads nowhere has %d relays", n)
		}
		links[0].set(false, false)
		testwait.Until(t, "the change comes by the first", p.at(c.service("edge", "s", 82)))
		testwait.Until(t, "and it is seen at the centre", func() bool {
			planes := c.planes("edge").GetDataPlanes()
			return !leaf.control.Route().GetCutOff() && len(planes) == 1 && planes[0].GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
		})
		links[2].set(false, false)
	}
}

func TestControl_ListIsCompleteOnceTheUpstreamHasARoute(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "s", 80)
	l := newLink(t, c.addr())
	region := newRelay(t, "region", []string{l.addr()})
	testwait.Until(t, "the region serves", func() bool { return region.Ready() == nil })
	l.set(true, false)
	testwait.Until(t, "it is cut off", func() bool { return region.control.Route().GetCutOff() })
	leaf := newRelay(t, "leaf", []string{region.addr()})
	testwait.Until(t, "a relay that comes now serves", func() bool { return leaf.Ready() == nil })
	if leaf.groups.isKnown() {
		t.Error("it takes what a relay knows that is cut off for all that there is")
	}
	l.set(false, false)
	testwait.Until(t, "the relay below learns of the group", leaf.groups.isKnown)
}
