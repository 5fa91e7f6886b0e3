package dataplane

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
)

// A gateway is updated to a build that cannot do what the one before could, and then to
// one that can again, while no server answers.
func TestRetain_RefusedResourcesStayForTheNextBuild(t *testing.T) {
	refuse := func(u *Update) error {
		r := &Refused{}
		if _, ok := u.Types[ClusterType].Upsert["b"]; ok {
			r.Add(ClusterType, "b", "this build cannot")
		}
		return r.Err()
	}
	started := false
	for what, test := range map[string]struct {
		faulty func(*Update) error
		next   []string // of the server, while the faulty build runs
		plain  bool
		want   string
		whole  bool
	}{
		"unchanged upstream": {faulty: refuse, next: []string{"a@1.3.aaaaaaa2", "b@1.1.bbbbbbbb"}, want: "a@1.3.aaaaaaa2 b@1.1.bbbbbbbb", whole: true},
		"changed upstream":   {faulty: refuse, next: []string{"a@1.3.aaaaaaa2", "b@1.3.bbbbbbb2"}, want: "a@1.3.aaaaaaa2 b@1.1.bbbbbbbb"},
		"gone upstream":      {faulty: refuse, next: []string{"a@1.3.aaaaaaa2"}, want: "a@1.3.aaaaaaa2", whole: true},
		"after a start that failed": {faulty: func(u *Update) error {
			if !started {
				started = true
				return errors.New("address already in use")
			}
			return refuse(u)
		}, next: []string{"a@1.3.aaaaaaa2", "b@1.3.bbbbbbb2"}, want: "a@1.3.aaaaaaa2 b@1.1.bbbbbbbb"},
		"without Manifests":                    {faulty: refuse, next: []string{"a@v3", "b@v1"}, plain: true, want: "a@v3 b@v1"},
		"gone upstream, and without Manifests": {faulty: refuse, next: []string{"a@v3"}, plain: true, want: "a@v3"},
	} {
		t.Run(what, func(t *testing.T) {
			ads := newFakeADS(t)
			ads.plain = test.plain
			first := []string{"a@1.1.aaaaaaaa", "b@1.1.bbbbbbbb"}
			if test.plain {
				first = []string{"a@v1", "b@v1"}
			}
			ads.set(map[string][]string{ClusterType: first, ListenerType: {"l@" + first[0][2:]}})
			cfg := config(&gatherer{}, ads)
			cfg.CacheDir = t.TempDir()
			c, stop := run(t, cfg)
			testwait.Until(t, "all is in service", func() bool { return c.State().Len(ClusterType) == 2 && c.State().Len(ListenerType) == 1 })
			stop()

			ads.set(map[string][]string{ClusterType: test.next})
			cfg.Handler = &gatherer{answer: test.faulty}
			c, stop = run(t, cfg)
			want(t, "with the faulty build", inService(t, c, test.next[0]), test.next[0])
			// Another change, which goes to the journal.
			ads.set(map[string][]string{ListenerType: {"l@" + test.next[0][2:]}})
			testwait.Until(t, "the listener is changed", func() bool { return names(c.State(), ListenerType) == "l@"+test.next[0][2:] })
			stop()

			g := &gatherer{}
			cfg.Handler, cfg.Servers = g, []string{"127.0.0.1:1"}
			c, _ = run(t, cfg)
			testwait.Until(t, "configured from disk", func() bool { return c.Status().Configured })
			want(t, "with the next build", names(c.State(), ClusterType), test.want)
			if u := g.all()[0]; u.Whole != test.whole {
				t.Errorf("it is said to be whole: %v", u.Whole)
			}
		})
	}
}

// inService waits for a cluster and returns all.
func inService(t *testing.T, c *Client, cluster string) string {
	t.Helper()
	testwait.Until(t, cluster, func() bool {
		r, ok := c.State().Get(ClusterType, cluster[:1])
		return ok && r.Version == cluster[2:]
	})
	return names(c.State(), ClusterType)
}
