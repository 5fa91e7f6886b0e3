package dataplane

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
)

func TestSession_RefusedResourceStaysWhileOthersChange(t *testing.T) {
	c := newTalk(t, ManifestAuto, stateOf(1, 1, "a@1.1.aaaaaaaa", "gone@1.1.gggggggg"), false)
	c.receive(response(ClusterType, "a@1.2.bad00000", "new@1.2.bad00001", "-gone"))
	refused := &Refused{}
	for _, name := range []string{"a", "new", "gone"} {
		refused.Add(ClusterType, name, "no")
	}
	c.applied(c.receive(manifestOf(1, 2, map[string][]string{ClusterType: {"a@1.2.bad00000", "new@1.2.bad00001"}})), refused)
	want(t, "in service", names(c.s.applied, ClusterType), "a@1.1.aaaaaaaa gone@1.1.gggggggg")

	c.receive(response(ClusterType, "b@1.3.bbbbbbbb"))
	u, _ := c.applied(c.receive(manifestOf(1, 3, map[string][]string{ClusterType: {"a@1.2.bad00000", "b@1.3.bbbbbbbb", "new@1.2.bad00001"}})), nil)
	want(t, "the update", changes(u), "Cluster+b=b@1.3.bbbbbbbb")
	want(t, "in service", names(u.State, ClusterType), "a@1.1.aaaaaaaa b@1.3.bbbbbbbb gone@1.1.gggggggg")

	c.receive(response(ClusterType, "a@1.4.good0000"))
	u, _ = c.applied(c.receive(manifestOf(1, 4, map[string][]string{ClusterType: {"a@1.4.good0000", "b@1.3.bbbbbbbb", "new@1.2.bad00001"}})), nil)
	want(t, "the update that mends it", changes(u), "Cluster+a=a@1.4.good0000")
	want(t, "in service", names(u.State, ClusterType), "a@1.4.good0000 b@1.3.bbbbbbbb gone@1.1.gggggggg")
}

func TestCache_SavesRefusedResourceAsInService(t *testing.T) {
	ads := newFakeADS(t)
	ads.set(map[string][]string{ClusterType: {"a@1.1.aaaaaaaa", "b@1.1.bbbbbbbb", "c@1.1.cccccccc"}})
	g := &gatherer{answer: func(u *Update) error {
		refused := &Refused{}
		for name := range u.Types[ClusterType].Upsert {
			if name == "a" && u.Previous.Revision() > 0 {
				refused.Add(ClusterType, name, "no")
			}
		}
		for _, name := range u.Types[ClusterType].Remove {
			refused.Add(ClusterType, name, "still in use")
		}
		return refused.Err()
	}}
	cfg := config(g, ads)
	cfg.CacheDir = t.TempDir()
	c, stop := run(t, cfg)
	testwait.Until(t, "the first", func() bool { return c.Status().Revision == 2 })
	ads.set(map[string][]string{ClusterType: {"a@1.3.bad00000", "c@1.1.cccccccc"}})
	testwait.Until(t, "the second", func() bool { return c.Status().Revision == 3 })
	ads.set(map[string][]string{ClusterType: {"a@1.3.bad00000", "c@1.4.dddddddd"}})
	testwait.Until(t, "the third", func() bool { return c.Status().Revision == 4 })
	const inService = "a@1.1.aaaaaaaa b@1.1.bbbbbbbb c@1.4.dddddddd"
	want(t, "in service", names(c.State(), ClusterType), inService)
	if got := len(c.Status().Refused); got != 2 {
		t.Errorf("%d refusals stand", got)
	}
	stop()
	cfg.Servers, cfg.Handler = []string{"127.0.0.1:1"}, &gatherer{}
	c, _ = run(t, cfg)
	testwait.Until(t, "from disk", func() bool { return c.Status().Configured })
	want(t, "from disk", names(c.State(), ClusterType), inService)
}

func TestSession_OffersFailedUpdateAgain(t *testing.T) {
	c := newTalk(t, ManifestAuto, stateOf(1, 1, "a@1.1.aaaaaaaa"), false)
	c.receive(response(ClusterType, "b@1.2.bbbbbbbb"))
	st := c.receive(manifestOf(1, 2, map[string][]string{ClusterType: {"a@1.1.aaaaaaaa", "b@1.2.bbbbbbbb"}}))
	for _, wait := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second} {
		u, _ := c.applied(st, errors.New("no port"))
		want(t, "the update", changes(u), "Cluster+b=b@1.2.bbbbbbbb")
		if got := c.s.wait(); got != wait {
			t.Errorf("the next try is after %v, want %v", got, wait)
		}
		st = c.s.timedOut()
	}
	if _, acks := c.applied(st, nil); len(acks) > 0 || !c.s.recovered {
		t.Errorf("%d acknowledgements, recovered: %v", len(acks), c.s.recovered)
	}
	want(t, "in service", names(c.s.applied, ClusterType), "a@1.1.aaaaaaaa b@1.2.bbbbbbbb")
	if got := c.s.wait(); got != 0 {
		t.Errorf("another try after %v", got)
	}
}

func TestClient_ReportsRecoveryToTheServer(t *testing.T) {
	ads := newFakeADS(t)
	ads.set(map[string][]string{ClusterType: {"a@1.1.aaaaaaaa"}})
	g := &gatherer{}
	var calls atomic.Int64
	g.answer = func(*Update) error {
		if calls.Add(1) <= 2 {
			panic("not yet")
		}
		return nil
	}
	cfg := config(g, ads)
	cfg.Timing.Retry = 10 * time.Millisecond
	var refused, accepted atomic.Int64
	cfg.Hooks.Acknowledged = func(a Acknowledged) {
		if a.Err != nil {
			refused.Add(1)
		} else if a.TypeURL == ManifestType {
			accepted.Add(1)
		}
	}
	c, _ := run(t, cfg)
	testwait.Until(t, "the failure is reported", func() bool { return c.Status().Failed != nil || c.Status().Configured })
	testwait.Until(t, "the revision is acknowledged", func() bool { return accepted.Load() > 0 })
	if st := c.Status(); st.Failed != nil || st.Revision != 2 || refused.Load() == 0 {
		t.Errorf("status %+v, %d refusals", st, refused.Load())
	}
}

func TestSession_JoinedRefusalIsAFailure(t *testing.T) {
	refused := &Refused{}
	refused.Add(ClusterType, "a", "no")
	for _, test := range []struct {
		answer    error
		inService string
	}{
		{fmt.Errorf("apply: %w", refused), "a@1.1.aaaaaaaa b@1.2.bbbbbbbb"},
		{errors.Join(refused, errors.New("the port is taken")), "a@1.1.aaaaaaaa"},
	} {
		c := newTalk(t, ManifestAuto, stateOf(1, 1, "a@1.1.aaaaaaaa"), false)
		c.receive(response(ClusterType, "a@1.2.bad00000", "b@1.2.bbbbbbbb"))
		c.applied(c.receive(manifestOf(1, 2, map[string][]string{ClusterType: {"a@1.2.bad00000", "b@1.2.bbbbbbbb"}})), test.answer)
		want(t, test.answer.Error(), names(c.s.applied, ClusterType), test.inService)
	}
}

func TestSession_NewVersionOfSameContentIsNoChange(t *testing.T) {
	same := response(ClusterType, "a@1.1.aaaaaaaa")
	same.Resources[0].Version = "1.2.aaaaaaaa"
	c := newTalk(t, ManifestAuto, stateOf(1, 1, "a@1.1.aaaaaaaa", "b@1.1.bbbbbbbb"), false)
	same.RemovedResources = []string{"b"}
	c.receive(same)
	u, _ := c.applied(c.receive(manifestOf(1, 2, map[string][]string{ClusterType: {"a@1.2.aaaaaaaa"}})), nil)
	want(t, "the update", changes(u), "Cluster-b")
	want(t, "in service", names(c.s.applied, ClusterType), "a@1.2.aaaaaaaa")
}

func TestSession_RemovalAfterReconnectWaitsForManifest(t *testing.T) {
	c := newTalk(t, ManifestAuto, stateOf(1, 1, "a@1.1.aaaaaaaa", "b@1.1.bbbbbbbb"), false)
	c.waits(c.receive(response(ClusterType, "-b")))
	if st := c.s.timedOut(); st.apply {
		t.Error("it was applied without")
	}
	u, _ := c.applied(c.receive(manifestOf(1, 2, map[string][]string{ClusterType: {"a@1.1.aaaaaaaa"}})), nil)
	want(t, "the update", changes(u), "Cluster-b")
}

func TestClient_RetriesConfigurationFromDisk(t *testing.T) {
	ads := newFakeADS(t)
	ads.set(map[string][]string{ClusterType: {"a@1.1.aaaaaaaa"}})
	g := &gatherer{}
	cfg := config(g, ads)
	cfg.CacheDir = t.TempDir()
	c, stop := run(t, cfg)
	testwait.Until(t, "configured", func() bool { return c.Status().Revision == 2 })
	stop()

	cfg.Servers = []string{"127.0.0.1:1"}
	var calls atomic.Int64
	g.answer = func(*Update) error {
		if calls.Add(1) <= 3 {
			return errors.New("no port")
		}
		return nil
	}
	c, _ = run(t, cfg)
	testwait.Until(t, "configured without a server", func() bool { return c.Status().Configured })
	want(t, "in service", names(c.State(), ClusterType), "a@1.1.aaaaaaaa")
}
