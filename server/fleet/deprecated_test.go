package fleet

import (
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func TestDeprecated_Names(t *testing.T) {
	a, _ := newRegistry(t, func(c *Config) {
		c.Describe = func(string, *musterv1.Refusal) ([]resource.Key, *musterv1.Revision, bool) { return nil, nil, false }
		c.Warn = func(string, []string) []string { return nil }
		c.Committed, c.CommittedAt = func(string, Version) (time.Time, bool) { return time.Time{}, true }, nil
	})
	if a.cfg.TraceRefusal == nil || a.cfg.Warnings == nil || a.cfg.CommittedAt == nil {
		t.Errorf("old fields are ignored: %+v", a.cfg)
	}
	b, _ := newRegistry(t)
	restarted, _ := newRegistry(t)
	for _, r := range []*Registry{a, b, restarted} {
		r.Published("g", rev(1))
	}
	connect(a, 1, "dp").subscribe(wire.ClusterType).ack(wire.ClusterType, 1)

	planes, _, _ := a.Presence(0)
	if !b.Learn("a", "1", planes) {
		t.Error("Learn skipped a data plane")
	}
	wantState(t, b, "dp", synced, 1)
	b.LearnRelays("a", []*musterv1.RelayState{{Id: "north", Connected: true, Groups: []*musterv1.RelayedVersion{{Group: "g", Epoch: 1, Revision: 1}}}})
	if relays := b.Relays("g"); len(relays) != 1 {
		t.Errorf("relays: %v", relays)
	}
	b.Lost("a")
	wantState(t, b, "dp", offline, 1)

	restarted.Recall(a.Remember())
	wantState(t, restarted, "dp", offline, 1)
	a.Hurry(true)
	if !a.Waiting() {
		t.Error("Hurry has no effect")
	}
}
