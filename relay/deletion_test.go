package relay

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// deleteGroupWithout deletes a group while the link to all its data planes and relays is cut.
func (c *centre) deleteGroupWithout(id string, l *link) *musterv1.DeleteGroupResponse {
	c.t.Helper()
	l.set(true, false)
	testwait.Until(c.t, "nothing is connected", func() bool {
		list := c.planes(id)
		return !slices.ContainsFunc(list.GetRelays(), (*musterv1.Relay).GetConnected) && !slices.ContainsFunc(list.GetDataPlanes(), func(dp *musterv1.DataPlane) bool {
			return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
		})
	})
	resp, err := c.srv.Admin().DeleteGroup(c.as(), &musterv1.DeleteGroupRequest{Group: id, Force: true})
	if err != nil {
		c.t.Fatal(err)
	}
	return resp
}

func TestRelay_DeletionEmptiesTheDataPlanesBelow(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "old", 1001)
	region, idle := newRelay(t, "region", []string{c.addr()}), newRelay(t, "idle", []string{c.addr()})
	site := newRelay(t, "site", []string{region.addr()})
	p := newPlane(t, "p", "edge", []string{site.addr()})
	testwait.Until(t, "it is served and reported", func() bool {
		list := c.planes("edge")
		return p.has("old")() && len(list.GetDataPlanes()) == 1 && len(list.GetRelays()) == 3 &&
			!slices.ContainsFunc(list.GetRelays(), func(r *musterv1.Relay) bool { return r.GetServedRevision() == 0 })
	})
	c.deleteGroup("edge")
	if p.has("old")() {
		t.Errorf("after the deletion it has %s", text(p.State()))
	}
	late := newPlane(t, "late", "edge", []string{idle.addr()})
	testwait.Until(t, "a relay without data planes has the empty revision too", late.at(2))
}

func TestRelay_DeletionNamesThoseThatAreCutOff(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "old", 1001)
	l := newLink(t, c.addr())
	p := newPlane(t, "p", "edge", []string{newRelay(t, "r", []string{l.addr()}).addr()})
	testwait.Until(t, "it is served and reported", func() bool { return p.has("old")() && len(c.planes("edge").GetDataPlanes()) == 1 })
	resp := c.deleteGroupWithout("edge", l)
	if !slices.Equal(resp.GetOfflineDataPlanes(), []string{"p"}) || !slices.Equal(resp.GetOfflineRelays(), []string{"r"}) || !p.has("old")() {
		t.Errorf("got %v, and the data plane has %s", resp, text(p.State()))
	}
}
