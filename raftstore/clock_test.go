package raftstore

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestSteadyClock(t *testing.T) {
	const day, years = 24 * time.Hour, 2 * 365 * 24 * time.Hour
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	// The wall clock and the result are offsets from the true time.
	type reading struct{ monotonic, wall, want time.Duration }
	for name, c := range map[string]struct {
		recorded time.Time
		readings []reading
	}{
		"a small step":         {start, []reading{{0, 0, 0}, {time.Second, 2 * time.Second, 2 * time.Second}}},
		"ahead, then right":    {start, []reading{{0, 0, 0}, {time.Second, years, 0}, {time.Hour, years, 0}, {2 * time.Hour, 0, 0}}},
		"behind, then right":   {start, []reading{{0, 0, 0}, {time.Second, -years, 0}, {time.Hour, 0, 0}}},
		"wrong on two days":    {start, []reading{{0, 0, 0}, {time.Hour, years, 0}, {20 * time.Hour, 0, 0}, {30 * time.Hour, years, 0}}},
		"a step that lasts":    {start, []reading{{0, 0, 0}, {time.Second, day, 0}, {day, day, day}, {day + time.Second, day, day}}},
		"ahead from the start": {start, []reading{{0, years, 0}, {time.Minute, years, 0}, {time.Hour, 0, 0}}},
		"an idle cluster":      {start.Add(-20 * day), []reading{{0, 0, 0}}},
		"no audit records":     {time.Time{}, []reading{{0, 0, 0}}},
		"off for two years":    {start.Add(-years), []reading{{0, 0, -years}, {day, 0, 0}}},
	} {
		var clock steadyClock
		for i, r := range c.readings {
			now := start.Add(r.monotonic)
			if got := clock.read(now.Add(r.wall), r.monotonic, c.recorded).Sub(now); got != r.want {
				t.Errorf("%s: reading %d is off by %s, want %s", name, i, got, r.want)
			}
		}
	}
}

func TestApply_AClockThatIsAheadDeletesNothing(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	follower, now := c.followers()[0].Store, time.Now()
	mustApply(t, follower, groupG())
	// Each round adds one record of each kind, which is valid for an hour by the clock that dated it.
	var rounds byte
	add := func(at time.Time) {
		rounds++
		hash, name, end := [32]byte{rounds}, string('a'+rune(rounds)), timestamppb.New(at.Add(time.Hour))
		for _, cmd := range []*musterv1.Command{
			{Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{Id: hash[:]}}},
			{Command: &musterv1.Command_Readmit{Readmit: &musterv1.Readmission{Group: "g", Id: name, Until: end}}},
			{Command: &musterv1.Command_ChangeJoining{ChangeJoining: &musterv1.ChangeJoiningCommand{
				Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: &musterv1.JoinToken{Sha256: hash[:], ExpiresAt: end}},
			}}},
			{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
				Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: name, Sha256: hash[:], ExpiresAt: end}},
			}}},
		} {
			cmd.Time = timestamppb.New(at)
			mustApply(t, follower, cmd)
		}
	}
	const day = 24 * time.Hour
	c.leader().steadyNow()
	add(now.Add(-100 * day)) // these have expired
	add(now.Add(-80 * day))  // of these, only the audit record has not
	for _, ahead := range []time.Duration{0, 730 * day, 730 * day, 20 * day, 2 * time.Hour, 0} {
		add(now.Add(ahead))
	}
	st := c.leader().State()
	audit, tokens, keys := slices.Collect(st.Audit()), slices.Collect(st.JoinTokens()), slices.Collect(st.APIKeys())
	if len(audit) != 7 || len(tokens) != 6 || len(keys) != 6 || !st.Readmitted(0, "g", "d", now) {
		t.Errorf("%d audit batches, %d tokens and %d keys are left; readmitted: %v", len(audit), len(tokens), len(keys), st.Readmitted(0, "g", "d", now))
	}
}
