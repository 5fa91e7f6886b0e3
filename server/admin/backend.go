package admin

import (
	"context"
	"fmt"
	"io"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/health"
)

// The interfaces in Config are released and cannot grow, so further methods are optional.
type (
	// selfChecker is a Store that knows when its state is not the cluster's.
	selfChecker interface {
		Behind() bool
		Diverged() error
	}
	// staleSaver is a Cluster that can save a snapshot without a quorum.
	staleSaver interface {
		SaveStaleSnapshot(ctx context.Context, w io.Writer) (raftstore.SnapshotInfo, error)
	}
	// epochRestorer is a Cluster whose restores take a minimum epoch and return warnings.
	epochRestorer interface {
		RestoreSnapshotAt(ctx context.Context, r io.Reader, minEpoch uint64) (raftstore.SnapshotInfo, []string, error)
	}
	// surveyor is a Cluster whose servers report their connections to each other.
	surveyor interface {
		Survey(ctx context.Context) ([]raftstore.SurveyedPeer, error)
	}
	// keyRotator is a Cluster whose servers have at-rest keys.
	keyRotator interface {
		Members() []string
		AtRestKey() *musterv1.AtRestKeyStatus
		RotateAtRestKey(ctx context.Context, id string) (_ *musterv1.AtRestKeyStatus, changed bool, err error)
	}
	// limitedCompiler is a Compiler that can enforce the limit on the compiled size.
	limitedCompiler interface {
		// TrialWithin is Trial. It stops with a *compile.SizeError or the error of ctx.
		TrialWithin(ctx context.Context, limit compile.Limit, base *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error)
		// Compiled returns what this server serves for a group, or nil.
		Compiled(group string) *compile.Compiled
	}
	// publishedCompiler is a Compiler that keeps what it serves.
	publishedCompiler interface {
		// Current returns the state that this server serves for a group and its compilation, or nil.
		Current(group string) (*state.Group, *compile.Compiled)
		// CurrentStable is Current for the data planes outside the cohort of a rollout.
		CurrentStable(group string) (*state.Group, *compile.Compiled)
	}
	// reporter is a Compiler that knows which stored objects it cannot compile.
	reporter interface {
		Report(group string) *musterv1.CompileReport
	}
	// holderLister is a Fleet that knows who holds certificates.
	holderLister interface{ Holders() []fleet.Holder }
)

// Without these checks, a changed signature would silently select the fallback. The publisher's checks are
// in backend_test.go: its own tests import this package, so importing it here would be a cycle.
var (
	_ selfChecker   = (*raftstore.Store)(nil)
	_ staleSaver    = (*raftstore.Store)(nil)
	_ epochRestorer = (*raftstore.Store)(nil)
	_ surveyor      = (*raftstore.Store)(nil)
	_ keyRotator    = (*raftstore.Store)(nil)
	_ holderLister  = (*fleet.Registry)(nil)
)

// backend holds the optional methods of the dependencies. Most have a fallback for a program's own
// implementation of Store, Cluster, Compiler or Fleet.
type backend struct {
	behind      func() bool
	diverged    func() error
	saveStale   func(context.Context, io.Writer) (raftstore.SnapshotInfo, error)
	restore     func(ctx context.Context, r io.Reader, minEpoch uint64) (raftstore.SnapshotInfo, []string, error)
	survey      func(context.Context) ([]raftstore.SurveyedPeer, error)
	trial       func(ctx context.Context, limit compile.Limit, base *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error)
	report      func(group string) *musterv1.CompileReport
	holders     func() []fleet.Holder
	summarize   func([]*musterv1.GroupSummary)
	relayLister func() func(group string) []*musterv1.Relay
	// reportDependency records the outcome of the leader's call to an external service on which a group
	// depends; err is nil after a success. Everyone who can see the group can read err.
	reportDependency    func(group, kind, address string, err error)
	resetDependencies   func()
	failingDependencies func() map[string][]*musterv1.FailingDependency // of all servers, by group
	hasGRPCClients      func(group string) bool
	healthReports       func(group string) []health.Report

	// These have no fallback and may be nil. A call then omits their data, or is unimplemented.
	atRest        keyRotator
	published     publishedCompiler
	compiled      func(group string) *compile.Compiled
	forgetOffline func(group string, onlyStopped bool) (removed int)
}

// newBackend makes all type assertions on the dependencies.
func newBackend(cfg Config) backend {
	b := fallbacks(cfg)
	if store, ok := cfg.Store.(selfChecker); ok {
		b.behind, b.diverged = store.Behind, store.Diverged
	}
	if cluster, ok := cfg.Cluster.(staleSaver); ok {
		b.saveStale = cluster.SaveStaleSnapshot
	}
	if cluster, ok := cfg.Cluster.(epochRestorer); ok {
		b.restore = cluster.RestoreSnapshotAt
	}
	if cluster, ok := cfg.Cluster.(surveyor); ok {
		b.survey = cluster.Survey
	}
	b.atRest, _ = cfg.Cluster.(keyRotator)
	if compiler, ok := cfg.Compiler.(limitedCompiler); ok {
		b.trial, b.compiled = compiler.TrialWithin, compiler.Compiled
	}
	if compiler, ok := cfg.Compiler.(reporter); ok {
		b.report = compiler.Report
	}
	b.published, _ = cfg.Compiler.(publishedCompiler)
	if f, ok := cfg.Fleet.(holderLister); ok {
		b.holders = f.Holders
	}
	// Not an interface: a Fleet that embeds the registry must not have its own methods bypassed.
	if r, ok := cfg.Fleet.(*fleet.Registry); ok {
		b.summarize, b.relayLister, b.forgetOffline = r.Summarize, r.RelayLister, r.ForgetOffline
		b.reportDependency, b.resetDependencies, b.failingDependencies = r.Dependencies().Report, r.Dependencies().Reset, r.ServerDependencies
		b.hasGRPCClients, b.healthReports = r.HasGRPCClients, r.HealthReports
	}
	return b
}

// fallbacks returns a backend that uses only the released interfaces.
func fallbacks(cfg Config) backend {
	return backend{
		behind:   func() bool { return false },
		diverged: func() error { return nil },
		saveStale: func(ctx context.Context, w io.Writer) (raftstore.SnapshotInfo, error) {
			return cfg.Cluster.SaveSnapshot(ctx, w)
		},
		restore: func(ctx context.Context, r io.Reader, minEpoch uint64) (raftstore.SnapshotInfo, []string, error) {
			if minEpoch != 0 {
				return raftstore.SnapshotInfo{}, nil, fmt.Errorf("%w: this server's store does not support min_epoch", raftstore.ErrRefused)
			}
			info, err := cfg.Cluster.RestoreSnapshot(ctx, r)
			return info, nil, err
		},
		survey: func(ctx context.Context) (surveyed []raftstore.SurveyedPeer, err error) {
			peers, err := cfg.Cluster.Peers(ctx)
			for _, p := range peers {
				surveyed = append(surveyed, raftstore.SurveyedPeer{Peer: p})
			}
			return surveyed, err
		},
		trial: func(_ context.Context, _ compile.Limit, base *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error) {
			compiled, problems := cfg.Compiler.Trial(base, before, after, changes)
			return compiled, problems, nil
		},
		report:              func(string) *musterv1.CompileReport { return nil },
		holders:             func() []fleet.Holder { return nil },
		summarize:           func([]*musterv1.GroupSummary) {},
		relayLister:         func() func(string) []*musterv1.Relay { return cfg.Fleet.Relays },
		reportDependency:    func(_, _, _ string, _ error) {},
		resetDependencies:   func() {},
		failingDependencies: func() map[string][]*musterv1.FailingDependency { return nil },
		hasGRPCClients:      func(string) bool { return false },
		healthReports:       func(string) []health.Report { return nil },
	}
}
