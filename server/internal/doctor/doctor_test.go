package doctor_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/doctor"
	"github.com/musterhq/muster/server/upgrade"
)

const day = 24 * time.Hour

func in(d time.Duration) *timestamppb.Timestamp {
	return timestamppb.New(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).Add(d))
}

// healthy returns three servers with fresh backups, and one gateway.
func healthy() *doctor.Facts {
	now := in(0).AsTime()
	f := &doctor.Facts{Now: now, LearnAddresses: true, Fleet: &musterv1.ListDataPlanesResponse{DataPlanes: []*musterv1.DataPlane{
		{Id: "gw", Group: "shop", Server: "a", Level: 8, State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED},
	}}}
	for _, id := range []string{"a", "b", "c"} {
		f.Servers = append(f.Servers, doctor.Server{
			Peer: &musterv1.Peer{Id: id, Address: id + ":7100", Leader: id == "a", Voter: true, Reachable: true, Ready: true, Version: "1", Level: 8},
			Report: &musterv1.ServerReport{Time: in(0), FreeBytes: 10 << 30, Backups: &musterv1.BackupStatus{
				Interval: durationpb.New(time.Hour), Newest: "x.snap", NewestAt: in(-time.Hour),
			}},
			Asked: now, Answered: now,
		})
	}
	f.Servers[0].Self, f.Servers[0].Role = true, "leader"
	for i, reached := range [][]string{{"b", "c"}, {"a", "c"}, {"a", "b"}} {
		f.Servers[i].Links = &musterv1.PeerLinks{Reached: reached}
	}
	return f
}

func down(s *doctor.Server) { s.Reachable, s.Report = false, nil }

func unscheduled(f *doctor.Facts) {
	for _, s := range f.Servers {
		s.Report.Backups = nil
	}
}

func offline(f *doctor.Facts, reason musterv1.OfflineReason) {
	f.Fleet.DataPlanes[0].State, f.Fleet.DataPlanes[0].OfflineReason = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE, reason
}

// oldGroup adds a group of level 6, as a server reports it.
func oldGroup(accepted bool) func(*doctor.Facts) {
	return func(f *doctor.Facts) {
		meta := &musterv1.Group{Id: "shop", Level: 6}
		if accepted {
			meta.Labels = upgrade.Accepting(meta).GetGroup().GetLabels()
		} else {
			f.Fleet.CompileReports = []*musterv1.CompileReport{{Group: "shop", Withheld: "the upgrade would change it"}}
		}
		st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: meta}})
		g, _ := st.Group("shop")
		f.Groups, f.UpgradeChanges = []*state.Group{g}, map[string]upgrade.Changes{"shop": upgrade.Check(g, nil)}
	}
}

func expiring(kind string, warning, end time.Duration) func(*doctor.Facts) {
	return func(f *doctor.Facts) {
		f.Expirations = []*musterv1.Expiration{{Kind: kind, Name: "x", WarningAt: in(warning), ExpiresAt: in(end)}}
	}
}

// staging adds rollout 5, which began its only step some time ago. One that has ended did so in revision 7.
func staging(state musterv1.RolloutState, step *musterv1.RolloutStep, ago time.Duration) func(*doctor.Facts) {
	return func(f *doctor.Facts) {
		r := &musterv1.Rollout{Id: 5, State: state, StartedAt: in(-ago), StepStartedAt: in(-ago), Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{step}}}
		if state >= musterv1.RolloutState_ROLLOUT_STATE_FINISHED {
			r.EndedRevision = 7
		}
		f.Rollouts = map[string][]*musterv1.Rollout{"shop": {r}}
	}
}

// waiting adds a running rollout whose only step, of a minute, began some time ago.
func waiting(ago time.Duration, held string, deadline *timestamppb.Timestamp) func(*doctor.Facts) {
	return func(f *doctor.Facts) {
		staging(musterv1.RolloutState_ROLLOUT_STATE_RUNNING, &musterv1.RolloutStep{Hold: durationpb.New(time.Minute)}, ago)(f)
		f.Rollouts["shop"][0].Held, f.Rollouts["shop"][0].Deadline = held, deadline
	}
}

// owned gives the rollout that add adds an owner.
func owned(add func(*doctor.Facts)) func(*doctor.Facts) {
	return func(f *doctor.Facts) {
		add(f)
		f.RolloutOwners = map[string]string{"shop": "platform"}
	}
}

// lostAt loses the gateway at a revision, in a group whose rollout began an hour ago and has ended.
func lostAt(revision uint64, ago time.Duration, state musterv1.RolloutState) func(*doctor.Facts) {
	return func(f *doctor.Facts) {
		staging(state, nil, time.Hour)(f)
		offline(f, musterv1.OfflineReason_OFFLINE_REASON_LOST)
		dp := f.Fleet.DataPlanes[0]
		dp.Stageable, dp.Revision, dp.LastSeen = true, revision, in(-ago)
	}
}

// actionable returns the findings that have an action, and fails for a problem without one. What was not checked has
// a test of its own.
func actionable(t *testing.T, f *doctor.Facts) (lines []string) {
	t.Helper()
	for _, found := range doctor.Diagnose(f).GetFindings() {
		line := fmt.Sprintf("%s %s: %s", strings.TrimPrefix(found.GetSeverity().String(), "SEVERITY_"), found.GetCheck(), found.GetMessage())
		if found.GetAction() == "" && found.GetSeverity() != musterv1.Severity_SEVERITY_OK {
			t.Errorf("no action for %s", line)
		} else if found.GetAction() != "" && !strings.HasPrefix(found.GetMessage(), "not checked: ") {
			lines = append(lines, line)
		}
	}
	return lines
}

func TestDiagnose(t *testing.T) {
	route := &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "pay"}
	const (
		running, paused    = musterv1.RolloutState_ROLLOUT_STATE_RUNNING, musterv1.RolloutState_ROLLOUT_STATE_PAUSED
		finished, reverted = musterv1.RolloutState_ROLLOUT_STATE_FINISHED, musterv1.RolloutState_ROLLOUT_STATE_REVERTED
		briefly            = " at step 1 of 1, which began 10 minutes ago; until it ends, its objects cannot be changed"
		stalled            = " at step 1 of 1, which began 3 hours ago; until it ends, its objects cannot be changed"
		lost               = "FAILURE data-planes: 1 data plane (gw) lost"
		cutOff             = "WARNING rollouts: 1 data plane (gw) lost during rollout 5, whose change was undone but may still be served there"
	)
	for _, c := range []struct {
		name   string
		change func(*doctor.Facts)
		want   []string
	}{
		{"healthy", func(*doctor.Facts) {}, nil},
		{"a warning", func(f *doctor.Facts) { f.Fleet.DataPlanes[0].Warnings = []string{node.PacedCertificates, "other"} }, []string{
			"WARNING data-planes: 1 data plane (gw) with a warning: other",
		}},
		{"a server is down", func(f *doctor.Facts) { down(&f.Servers[1]) }, []string{
			"FAILURE servers: server b is unreachable at b:7100", "WARNING quorum: one more failure stops writes: 2 of 3 voters reachable",
		}},
		{"the leader's port is closed", func(f *doctor.Facts) { f.Servers[1].Report.LeaderError = "it cannot call the leader, a, at a:7100" }, []string{
			"FAILURE servers: writes at server b fail: it cannot call the leader, a, at a:7100",
		}},
		{"a tenant without a quorum", func(f *doctor.Facts) { down(&f.Servers[1]); down(&f.Servers[2]); f.Tenant = true }, []string{
			"FAILURE quorum: no quorum or no leader, so writes fail: 1 of 3 voters reachable",
		}},
		{"an older server", func(f *doctor.Facts) { f.Servers[2].Report, f.Servers[2].Version = nil, "0" }, []string{
			"WARNING servers: server c sent no report, so its disk, clock, certificates and backups were not checked",
			"WARNING versions: the servers run different versions: 0, 1",
		}},
		{"a server that is too old", func(f *doctor.Facts) { f.Servers[2].Level = 6 }, []string{
			"FAILURE versions: server c is of release 0.6, and 0.8 works only beside 0.7 or newer; upgrade it, see " + manual.URL("docs/operate/upgrade.md"),
		}},
		{"a skipped write", func(f *doctor.Facts) { f.Servers[1].Report.SkippedEntries = []uint64{7, 9} }, []string{
			"FAILURE servers: server b has skipped a write that cannot be applied, in the log entries 7 9",
		}},
		{"an old group", oldGroup(false), []string{"FAILURE upgrade: withheld: with 0.8, the group has level 6, and gets the behaviour of level 7"}},
		{"an accepted group", oldGroup(true), []string{"WARNING upgrade: accepted: with 0.8, the group has level 6, and gets the behaviour of level 7"}},
		{"disks", func(f *doctor.Facts) { f.Servers[0].Report.LogBytes, f.Servers[1].DiskFull = 11<<30, true }, []string{
			"FAILURE disks: the disk of server b is full",
			"WARNING quorum: a leads, 3 of 3 voters reachable, but b has a full disk; tolerates 0 failures",
			"WARNING disks: server a has 10 GiB free, beside a log of 11 GiB",
		}},
		{"clocks", func(f *doctor.Facts) {
			f.Servers[1].Report.Time, f.Servers[2].Report.Time = in(3*time.Second), in(-time.Hour)
		}, []string{
			"FAILURE clocks: the clock of server c is 60 minutes behind that of the responding server",
			"WARNING clocks: the clock of server b is 3 seconds ahead of that of the responding server",
		}},
		{"first keys", func(f *doctor.Facts) { f.FirstKey, f.Servers[1].Report.FirstApiKey = true, true }, []string{
			"WARNING api-keys: the first API key still works: it administers the whole cluster, and may be in a log or a file",
			"WARNING api-keys: the first API key of server b still works there: it administers the whole cluster, and may be in a log or a file",
		}},
		{"a tenant is not told of first keys", func(f *doctor.Facts) { f.FirstKey, f.Tenant = true, true }, nil},
		{"relays on loopback", func(f *doctor.Facts) {
			f.Fleet.DataPlanes[0].Relay = "site"
			f.RelayStates = []*musterv1.RelayState{
				{Id: "idle", Connected: true, Loopback: true},
				{Id: "open", Connected: true},
				{Id: "above", Connected: true, Loopback: true},
				{Id: "site", Relay: "above", Connected: true, Loopback: true},
			}
		}, []string{"WARNING addresses: relay idle listens only on a loopback address, so other machines cannot connect to it"}},
		{"a slow response is no skew", func(f *doctor.Facts) { f.Servers[1].Asked = in(-9 * time.Second).AsTime() }, nil},
		{"backups fail", func(f *doctor.Facts) {
			f.Servers[0].Report.Backups.Error = "denied"
			f.Servers[1].Report.Backups.NewestAt = in(-3 * time.Hour)
		}, []string{"FAILURE backups: the newest backup of server b is 3 hours old", "WARNING backups: the last attempt of server a failed: denied"}},
		{"a store that was not listed", func(f *doctor.Facts) {
			f.Servers[0].Report.Backups = &musterv1.BackupStatus{}
			f.Servers[1].Report.Backups = &musterv1.BackupStatus{Error: "denied"}
			f.Servers[2].Report.Backups = &musterv1.BackupStatus{Listed: true}
		}, []string{
			"FAILURE backups: the backups of server b are unknown: denied",
			"WARNING backups: server a has not listed its backups", "WARNING backups: server c has no backup of this cluster yet",
		}},
		{"no backups", unscheduled, []string{"WARNING backups: no backups are scheduled, and the audit log has no muster backup save"}},
		{"a manual backup", func(f *doctor.Facts) { unscheduled(f); f.ManualBackup = in(-time.Hour).AsTime() }, nil},
		{"a certificate is not due", expiring("stored_certificate", day, 15*day), nil},
		{"a certificate is due", expiring("stored_certificate", -day, 13*day), []string{"WARNING expiry: a certificate in x expires in 13 days"}},
		{"a CA has expired", expiring("ca", -93*day, -3*day), []string{"FAILURE expiry: CA x expired 3 days ago"}},
		{"a short-lived token", expiring("join_token", -time.Minute, 14*time.Minute), nil},
		{"a stopped data plane", func(f *doctor.Facts) { offline(f, musterv1.OfflineReason_OFFLINE_REASON_STOPPED) }, nil},
		{"a lost data plane and relay", func(f *doctor.Facts) {
			offline(f, musterv1.OfflineReason_OFFLINE_REASON_LOST)
			f.Relays = map[string][]*musterv1.Relay{"shop": {{Id: "eu"}, {Id: "gw", Agent: true}}}
		}, []string{"FAILURE data-planes: 1 relay (eu) lost", "FAILURE data-planes: 1 data plane (gw) lost"}},
		{"a lost relay of many groups", func(f *doctor.Facts) {
			f.Relays = map[string][]*musterv1.Relay{}
			for i := range 1000 {
				f.Relays[fmt.Sprint(i)] = []*musterv1.Relay{{Id: "eu"}, {Id: "us", OfflineReason: musterv1.OfflineReason_OFFLINE_REASON_STOPPED}}
			}
		}, []string{"FAILURE data-planes: 1 relay (eu) lost, in the groups 0, 1, 10, 100, 101 and 995 more"}},
		{"a token that no server can renew", func(f *doctor.Facts) {
			f.Fleet.FailingDependencies = slices.Repeat([]*musterv1.FailingDependency{{Kind: "vault-token", Address: "vault/1"}}, 3)
		}, []string{"WARNING dependencies: vault-token vault/1 is failing for a server"}},
		{"a withheld revision", func(f *doctor.Facts) {
			f.Fleet.CompileReports = []*musterv1.CompileReport{{Group: "shop", Revision: 7, Withheld: "a quoted secret"}}
		}, []string{"FAILURE objects: revision 7 is withheld"}},
		{"a recent change", func(f *doctor.Facts) { f.Fleet.DataPlanes[0].State = musterv1.DataPlaneState_DATA_PLANE_STATE_STALE }, nil},
		{"a stuck data plane", func(f *doctor.Facts) {
			f.Fleet.DataPlanes[0].State, f.Fleet.DataPlanes[0].Lag = musterv1.DataPlaneState_DATA_PLANE_STATE_STALE, durationpb.New(time.Hour)
		}, []string{"FAILURE data-planes: 1 data plane (gw) without the current revision for more than 30 seconds"}},
		{"objects", func(f *doctor.Facts) {
			f.Fleet.DataPlanes[0].Refusals = []*musterv1.Refusal{{Objects: []*musterv1.ResourceKey{route}, Revision: 7, Author: "ci"}}
			f.Fleet.CompileReports = []*musterv1.CompileReport{{Group: "shop", Total: 1, Faults: []*musterv1.CompileFault{{Object: route}}}}
		}, []string{"FAILURE objects: 1 object cannot be served as stored: route/pay", "FAILURE objects: 1 data plane (gw) refused route/pay, of revision 7 by ci"}},
		{"secrets and dependencies", func(f *doctor.Facts) {
			f.Fleet.FailingDependencies = []*musterv1.FailingDependency{{Kind: "secret-manager", Address: "vault/1", Cause: "sealed", Since: in(-time.Hour)}}
			f.Fleet.DataPlanes[0].FailingDependencies = []*musterv1.FailingDependency{{Kind: "redis", Address: "r:6379"}}
		}, []string{"WARNING secrets: the secrets of vault/1 have been stale for 60 minutes: sealed", "WARNING dependencies: 1 data plane (gw) cannot use redis r:6379"}},
		{"a registry and a service", func(f *doctor.Facts) {
			f.Fleet.DataPlanes[0].FailingDependencies = []*musterv1.FailingDependency{{Kind: "registry", Address: "http://r:8500"}, {Kind: "discovery", Address: "consul:orders"}}
		}, []string{
			"WARNING dependencies: 1 data plane (gw) cannot discover all nodes of consul:orders", "WARNING dependencies: 1 data plane (gw) cannot use registry http://r:8500",
		}},
		{"services that fail with their registry", func(f *doctor.Facts) {
			f.Fleet.DataPlanes[0].FailingDependencies = []*musterv1.FailingDependency{
				{Kind: "registry", Address: "http://r:8500", Cause: "consul: timeout"},
				{Kind: "discovery", Address: "consul:orders", Cause: "timeout"},
				{Kind: "discovery", Address: "dns:orders", Cause: "timeout"},
				{Kind: "discovery", Address: "others", Cause: "3 more services fail"},
			}
		}, []string{
			"WARNING dependencies: 1 data plane (gw) cannot discover all nodes of dns:orders",
			"WARNING dependencies: 1 data plane (gw) cannot discover all nodes of further services",
			"WARNING dependencies: 1 data plane (gw) cannot use registry http://r:8500",
		}},
		{"an overloaded gateway", func(f *doctor.Facts) {
			f.Fleet.DataPlanes[0].FailingDependencies = []*musterv1.FailingDependency{{Kind: "gateway", Address: "descriptors"}}
		}, []string{"WARNING dependencies: 1 data plane (gw) reached the limit on descriptors, and shed load"}},
		{"an Envoy without an agent", func(f *doctor.Facts) { f.Fleet.DataPlanes[0].Level = 0 }, []string{
			"OK addresses: connected to server a, and limited to their configured addresses: gw",
		}},
		{"a long step", staging(running, &musterv1.RolloutStep{Hold: durationpb.New(day)}, day), nil},
		{"an overdue step", staging(running, &musterv1.RolloutStep{}, 3*time.Hour), []string{"WARNING rollouts: rollout 5 is overdue" + stalled}},
		{"a distant deadline", waiting(10*time.Minute, "", in(day)), nil},
		{"an overdue step with a deadline", waiting(3*time.Hour, "", in(21*time.Hour)), []string{"WARNING rollouts: rollout 5 is overdue" + stalled + "; it reverts in 21 hours"}},
		{"a near deadline", waiting(10*time.Minute, "", in(20*time.Minute)), []string{"WARNING rollouts: rollout 5 is overdue" + briefly + "; it reverts in 20 minutes"}},
		{"a held step", waiting(10*time.Minute, "a guard was removed", nil), []string{"WARNING rollouts: rollout 5 waits for approval" + briefly + "; it is held: a guard was removed"}},
		{"an owner's step within its hold", owned(waiting(time.Minute, "", nil)), nil},
		{"an owner's overdue step", owned(waiting(10*time.Minute, "", nil)), []string{
			`WARNING rollouts: rollout 5 of owner "platform" is overdue at step 1 of 1, which began 10 minutes ago; until it ends, the group's editors are blocked from staging changes`,
		}},
		{"a forgotten approval", staging(running, &musterv1.RolloutStep{Approve: true}, 3*time.Hour), []string{"WARNING rollouts: rollout 5 waits for approval" + stalled}},
		{"a forgotten pause", staging(paused, &musterv1.RolloutStep{}, 3*time.Hour), []string{"WARNING rollouts: rollout 5 is paused" + stalled}},
		{"a canary missed the revert", lostAt(5, time.Minute, reverted), []string{lost, cutOff}},
		{"a canary was lost before it acknowledged", lostAt(4, time.Minute, reverted), []string{lost, cutOff}},
		{"lost before the rollout", lostAt(4, day, reverted), []string{lost}},
		{"lost after the revert", lostAt(7, time.Minute, reverted), []string{lost}},
		{"lost during a rollout that finished", lostAt(5, time.Minute, finished), []string{lost}},
		{"a large group", func(f *doctor.Facts) {
			f.Costs = []*musterv1.GroupCost{{CompiledBytes: 9 << 20, CompiledLimitBytes: 10 << 20}}
		}, []string{
			"WARNING cost: the compiled size is 9.0 MiB; writes are refused above 10 MiB",
		}},
		{"an unknown fleet", func(f *doctor.Facts) { f.Fleet, f.FleetError = nil, "behind" }, []string{
			"FAILURE data-planes: data planes, objects and secrets were not checked: behind",
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := healthy()
			c.change(f)
			if got := actionable(t, f); !slices.Equal(got, c.want) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
		})
	}
}

func TestDiagnose_IsBoundedAndKeepsTheWorst(t *testing.T) {
	f := healthy()
	for i := range 1000 {
		f.Expirations = append(f.Expirations, &musterv1.Expiration{Kind: "ca", Name: fmt.Sprint(i), WarningAt: in(-day), ExpiresAt: in(time.Duration(998-i) * day)})
		f.Costs = append(f.Costs, &musterv1.GroupCost{Group: fmt.Sprint(i), CompileTime: durationpb.New(time.Duration(i))})
	}
	lines, d := actionable(t, f), doctor.Diagnose(f)
	if len(lines) != 11 || !strings.HasPrefix(lines[0], "FAILURE expiry: CA 999 expired") || lines[10] != "WARNING expiry: 990 more findings of this check are not shown" {
		t.Errorf("findings:\n%s", strings.Join(lines, "\n"))
	}
	if len(d.GetExpirations()) != 10 || d.GetExpirations()[0].GetName() != "999" || len(d.GetCosts()) != 5 || d.GetCosts()[0].GetGroup() != "999" {
		t.Errorf("expirations %v, costs %v", d.GetExpirations(), d.GetCosts())
	}
}

func TestDiagnose_NeverPassesWhatItCouldNotCheck(t *testing.T) {
	noQuorum := func(f *doctor.Facts) { down(&f.Servers[0]); down(&f.Servers[1]) }
	for _, c := range []struct {
		name   string
		change func(*doctor.Facts)
		want   string
	}{
		{"healthy", func(*doctor.Facts) {}, ""},
		{"a server is down", func(f *doctor.Facts) { down(&f.Servers[1]) }, "disks clocks backups api-keys expiry data-planes versions addresses objects upstreams dependencies"},
		{"an older server", func(f *doctor.Facts) { f.Servers[1].Report = nil }, "disks clocks backups api-keys expiry dependencies"},
		{"an unknown version", func(f *doctor.Facts) { f.Servers[1].Version = "" }, "versions"},
		{"unknown free space", func(f *doctor.Facts) { f.Servers[1].Report.FreeBytes = 0 }, "disks"},
		{"no quorum", noQuorum, "disks clocks backups api-keys expiry data-planes versions upgrade addresses objects upstreams secrets dependencies cost"},
		{"a tenant without a quorum", func(f *doctor.Facts) { noQuorum(f); f.Tenant = true }, "expiry data-planes upgrade objects upstreams secrets dependencies cost"},
		{"a new leader", func(f *doctor.Facts) { f.SecretsUnchecked = true }, "secrets"},
		{"a server that is behind", func(f *doctor.Facts) {
			lostAt(5, time.Minute, musterv1.RolloutState_ROLLOUT_STATE_REVERTED)(f)
			f.Fleet = nil
		}, "expiry upgrade rollouts cost"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := healthy()
			c.change(f)
			var unchecked []string
			for _, found := range doctor.Diagnose(f).GetFindings() { // the worst first
				if strings.HasPrefix(found.GetMessage(), "not checked: ") && found.GetSeverity() == musterv1.Severity_SEVERITY_WARNING {
					unchecked = append(unchecked, found.GetCheck())
				} else if slices.Contains(unchecked, found.GetCheck()) && found.GetAction() == "" {
					t.Errorf("it passes too: %v", found)
				}
			}
			if got := strings.Join(unchecked, " "); got != c.want {
				t.Errorf("not checked: %q, want %q", got, c.want)
			}
		})
	}
}

func TestDiagnose_AdvisesARemovalOnlyWithAQuorum(t *testing.T) {
	f := healthy()
	for i, want := range []bool{true, false} {
		down(&f.Servers[1-i])
		if d := doctor.Diagnose(f); strings.Contains(d.String(), "cluster remove") != want {
			t.Errorf("with %d servers down: %v", i+1, d)
		}
	}
}

func TestDiagnose_OutsideAClusterNoServerIsReportedAsHealthy(t *testing.T) {
	for _, found := range doctor.Diagnose(&doctor.Facts{}).GetFindings() {
		if slices.Contains([]string{"servers", "disks", "clocks", "backups", "api-keys"}, found.GetCheck()) {
			t.Errorf("unexpected finding: %v", found)
		}
	}
}

func TestDiagnose_AdvisesOnRegistries(t *testing.T) {
	for kind, want := range map[string]string{"registry": "--registries-file", "discovery": "service_name"} {
		f := healthy()
		f.Fleet.DataPlanes[0].FailingDependencies = []*musterv1.FailingDependency{{Kind: kind, Address: "a"}}
		if action := doctor.Diagnose(f).GetFindings()[0].GetAction(); !strings.Contains(action, want) || !strings.Contains(action, "muster dp status -g shop") {
			t.Errorf("the advice on %s is %q", kind, action)
		}
	}
}
