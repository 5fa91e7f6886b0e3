package relay

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestSubscriptions_FindPrefersListedGroups(t *testing.T) {
	c := &subscriptions{kind: upstreamKind{state: upstreamMuster}, groups: map[string]*subscription{
		"gone": {group: &musterv1.RelayedGroup{Id: "gone", Name: "edge"}},
		"now":  {group: &musterv1.RelayedGroup{Id: "now", Name: "edge"}, listed: true},
		"last": {group: &musterv1.RelayedGroup{Id: "last", Name: "other"}},
	}}
	for range 100 { // maps have no order
		for word, want := range map[string]string{"edge": "now", "gone": "gone", "other": "last"} {
			if id, found, _ := c.find(word, false); !found || id != want {
				t.Fatalf("%q is %q, want %q", word, id, want)
			}
		}
		if _, found, told := c.find("none", false); found || !told {
			t.Fatal("a group of no name is found")
		}
	}
	groups, err := c.Groups()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]bool{}
	for _, g := range groups {
		got[g.GetId()] = true
	}
	if len(groups) != 2 || !got["now"] || !got["last"] {
		t.Errorf("relays below learn of %v", got)
	}
}

// groupNamed makes a group whose name is not its id.
func (c *centre) groupNamed(id, name string) {
	c.t.Helper()
	if _, err := c.srv.Admin().CreateGroup(c.as(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id, Name: name}}); err != nil {
		c.t.Fatal(err)
	}
}

// has reports whether the data plane has the cluster of a service.
func (p *plane) has(service string) func() bool {
	return func() bool { return strings.Contains(text(p.State()), "service/"+service) }
}

// A relay is told `--groups prod`. While it runs, the group of that name is deleted and
// another one made, with another id.
func TestRelay_ServesDeletedGroupBesideOneOfItsName(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.groupNamed("g-1", "prod")
	for range 5 { // so that it is ahead of the other one
		c.service("g-1", "old", 1001)
	}
	dir := t.TempDir()
	start := func() *testRelay {
		return newRelay(t, "r", []string{c.addr()}, func(cfg *Config) { cfg.Groups, cfg.DataDir = []string{"prod"}, dir })
	}
	r := start()
	of1 := newPlane(t, "p1", "g-1", []string{r.addr()})
	testwait.Until(t, "the first group is served", of1.has("old"))
	if _, err := c.srv.Admin().DeleteGroup(c.as(), &musterv1.DeleteGroupRequest{Group: "g-1", Force: true}); err != nil {
		t.Fatal(err)
	}
	c.groupNamed("g-2", "prod")
	c.service("g-2", "new", 2001)
	of2 := newPlane(t, "p2", "g-2", []string{r.addr()})
	testwait.Until(t, "the second group is served", of2.has("new"))
	if of1.has("old")() || of1.has("new")() || of2.has("old")() {
		t.Errorf("the groups are mixed up: %s and %s", text(of1.State()), text(of2.State()))
	}
	if err := r.run.stop(); err != nil {
		t.Fatal(err)
	}
	r = start()
	byName := newPlane(t, "p3", "prod", []string{r.addr()})
	testwait.Until(t, "after a restart the name is the second group's", byName.has("new"))
	if byName.has("old")() {
		t.Errorf("a data plane of the new group has %s", text(byName.State()))
	}
}

// While the link is down a group is renamed and another one takes its name.
func TestRelay_RenamedGroupKeepsItsConfiguration(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.groupNamed("g-1", "prod")
	c.service("g-1", "old", 1001)
	l := newLink(t, c.addr())
	r := newRelay(t, "r", []string{l.addr()}, func(cfg *Config) { cfg.Groups = []string{"prod"} })
	p := newPlane(t, "p1", "g-1", []string{r.addr()})
	testwait.Until(t, "it is served", p.has("old"))
	l.set(true, false)
	if _, err := c.srv.Admin().UpdateGroup(c.as(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g-1", Name: "legacy"}}); err != nil {
		t.Fatal(err)
	}
	c.groupNamed("g-2", "prod")
	for range 5 {
		c.service("g-2", "new", 2001)
	}
	l.set(false, false)
	other := newPlane(t, "p2", "g-2", []string{r.addr()})
	testwait.Until(t, "the other group is served", other.has("new"))
	c.service("g-1", "more", 1002)
	testwait.Until(t, "the first goes on", p.has("more"))
	if p.has("new")() || other.has("old")() {
		t.Errorf("the groups are mixed up: %s and %s", text(p.State()), text(other.State()))
	}
}

// A group whose id is its name, as most have it, is deleted, and one with another id made
// of that name. At a server that ends the streams, and data planes follow the name.
func TestRelay_DataPlanesFollowTheNameOfAGroup(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("prod", nil)
	c.service("prod", "old", 1001)
	l := newLink(t, c.addr())
	dir := t.TempDir()
	start := func() *testRelay {
		return newRelay(t, "r", []string{l.addr()}, func(cfg *Config) { cfg.Groups, cfg.DataDir = []string{"prod"}, dir })
	}
	r := start()
	p := newPlane(t, "p", "prod", []string{r.addr()})
	testwait.Until(t, "it is served", p.has("old"))
	if _, err := c.srv.Admin().DeleteGroup(c.as(), &musterv1.DeleteGroupRequest{Group: "prod", Force: true}); err != nil {
		t.Fatal(err)
	}
	c.groupNamed("g-2", "prod")
	c.service("g-2", "new", 2001)
	testwait.Until(t, "it has come to the group that has the name", p.has("new"))
	// What was taken for the deleted group meanwhile is not the other one's.
	l.set(true, false)
	if err := r.run.stop(); err != nil {
		t.Fatal(err)
	}
	r = start()
	var groups []*subscription // listed before the check, because the relay adds deleted groups when it finds no upstream
	testwait.Until(t, "it serves without an upstream", func() bool {
		groups = r.groups.all()
		return len(groups) > 0 && r.Ready() == nil
	})
	for _, g := range groups {
		if is := g.client.State().Manifest().GetGroup(); is != g.id {
			t.Errorf("%s is served the configuration of %s", g.id, is)
		}
	}
}

func TestDataPlane_FollowsANameToALowerRevisionButNeverBack(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	rename := func(id, name string) {
		if _, err := c.srv.Admin().UpdateGroup(c.as(), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: id, Name: name}}); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	var p *plane
	restart := func() {
		if p != nil {
			_ = p.run.stop()
		}
		p = newPlane(t, "p", "prod", []string{c.addr()}, func(cfg *dataplane.Config) { cfg.CacheDir = dir })
	}
	c.groupNamed("g-0", "first")
	c.service("g-0", "first", 1001)
	c.groupNamed("g-1", "prod")
	for port := range 5 {
		c.service("g-1", fmt.Sprint("old", port), 1001)
	}
	restart()
	testwait.Until(t, "it is served", p.has("old4"))
	rename("g-1", "legacy")
	c.groupNamed("g-2", "prod")
	c.service("g-2", "new", 2001)
	restart()
	testwait.Until(t, "it has the later group", func() bool { return p.has("new")() && !p.has("old4")() && p.Status().Unsaved == nil })
	restart() // the floor on disk must be the later group's
	c.service("g-2", "more", 2002)
	testwait.Until(t, "it follows that group", p.has("more"))

	rename("g-2", "other")
	rename("g-0", "prod")
	restart()
	testwait.Until(t, "it refuses the earlier group", func() bool { return strings.Contains(fmt.Sprint(p.Status().LastError), "behind this data plane") })
	if !p.has("more")() {
		t.Errorf("it has %s", text(p.State()))
	}
}

// A group is deleted and made again, and its configuration is to follow in a moment.
func TestRelay_RecreatedGroupRemovesNothingBeforeItsFirstRevision(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("edge", nil)
	c.service("edge", "old", 1001)
	l := newLink(t, c.addr())
	p := newPlane(t, "p", "edge", []string{l.addr()})
	testwait.Until(t, "it is served", p.has("old"))
	c.deleteGroupWithout("edge", l)
	c.group("edge", nil)
	l.set(false, false)
	// A relay that comes now has the other groups to serve.
	c.group("other", nil)
	c.service("other", "o", 1001)
	r := newRelay(t, "r", []string{c.addr()})
	testwait.Until(t, "the relay is ready", func() bool { return r.Ready() == nil })
	time.Sleep(300 * time.Millisecond)
	if !p.has("old")() {
		t.Errorf("it has %q", text(p.State()))
	}
	c.service("edge", "new", 1001)
	testwait.Until(t, "it has the new group's first commit", func() bool { return p.has("new")() && !p.has("old")() })
	testwait.Until(t, "so has the relay", func() bool { return len(r.groups.versions()) == 2 })
}
