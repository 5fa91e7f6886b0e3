package server

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"runtime/pprof"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/common/expfmt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/doctor"
	"github.com/musterhq/muster/server/upgrade"
)

// reportTimeout bounds the wait for another server's report.
const reportTimeout = 10 * time.Second

// doctorService gathers the facts for package doctor. It reads what it can through the admin API's
// methods, which leave out what the caller may not see.
type doctorService struct {
	musterv1.UnimplementedDoctorServiceServer
	s *Server
}

// Diagnose implements DoctorService.
func (d doctorService) Diagnose(ctx context.Context, _ *musterv1.DiagnoseRequest) (*musterv1.DiagnoseResponse, error) {
	s := d.s
	caller, _ := auth.FromContext(ctx)
	peers, err := s.admin.ListPeers(ctx, &musterv1.ListPeersRequest{})
	if err != nil {
		return nil, err
	}
	f := &doctor.Facts{Tenant: !caller.Sees(nil), LearnAddresses: s.own != nil, Relays: map[string][]*musterv1.Relay{}, Rollouts: map[string][]*musterv1.Rollout{}}
	f.RolloutOwners = map[string]string{}
	var secretsChecked bool
	f.Servers, secretsChecked = d.servers(ctx, peers.GetPeers(), f.Tenant)
	if f.Fleet, err = d.fleet(ctx, f.Tenant); err != nil {
		f.FleetError = status.Convert(err).Message()
	}
	f.Release, f.UpgradeChanges = s.store.State().Release(), map[string]upgrade.Changes{}
	f.Ssls = map[string][]*musterv1.Resource{}
	visible, relaysOf := map[string]bool{}, s.fleet.RelayLister()
	for g := range s.store.State().Groups() {
		if !caller.Sees(g.Meta()) {
			continue
		}
		f.Groups = append(f.Groups, g)
		visible[g.ID()], f.Relays[g.ID()] = true, relaysOf(g.ID())
		f.Upstreams = append(f.Upstreams, s.upstreamFacts(g.ID()))
		if f.UpgradeChanges[g.ID()] = s.pub.UnreportedChanges(g); len(f.UpgradeChanges[g.ID()]) == 0 {
			f.UpgradeChanges[g.ID()] = s.pub.Report(g.ID()).GetUpgradeChanges()
		}
		f.SecretsUnchecked = f.SecretsUnchecked || (!secretsChecked && refersToSecrets(g))
		for e := range g.View().All(musterv1.Kind_KIND_SSL) {
			f.Ssls[g.ID()] = append(f.Ssls[g.ID()], e.Served())
		}
		f.AcmeNames = append(f.AcmeNames, s.acme.Status(g)...)
		if r := g.Rollout(); r != nil {
			f.Rollouts[g.ID()], f.RolloutOwners[g.ID()] = append(f.Rollouts[g.ID()], r), g.RolloutOwner()
		}
		for r := range g.EndedRollouts() {
			f.Rollouts[g.ID()] = append(f.Rollouts[g.ID()], r)
		}
		if cost := s.pub.Cost(g); cost != nil {
			cost.DataPlanes = uint32(s.fleet.Live(g.ID()))
			f.Costs = append(f.Costs, cost)
		}
	}
	f.Expirations = slices.DeleteFunc(s.clusterExpirations(), func(e *musterv1.Expiration) bool {
		return f.Tenant && (!visible[e.GetGroup()] || e.GetKind() == "join_token")
	})
	if !f.Tenant {
		f.Templates = s.store.State().Templates()
		f.ManualBackup = lastManualBackup(s.store.State())
		f.RelayStates = s.fleet.AllRelayStates()
		f.FirstKey = slices.ContainsFunc(slices.Collect(s.store.State().APIKeys()), isFirstKey)
	}
	f.Now = time.Now()
	return doctor.Diagnose(f), nil
}

// servers returns the members with their reports, which a tenant does not get, and whether the leader has looked
// up the secrets.
func (d doctorService) servers(ctx context.Context, peers []*musterv1.Peer, tenant bool) (all []doctor.Server, secretsChecked bool) {
	all = make([]doctor.Server, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		server := &all[i]
		server.Peer = p
		if !p.GetReachable() || (tenant && !p.GetLeader()) {
			continue
		}
		wg.Go(func() {
			asked := time.Now()
			report, _ := d.s.reportOf(ctx, p.GetId(), &musterv1.ServerReportRequest{}) // a missing one is a finding
			if p.GetLeader() {
				secretsChecked = report.GetSecretsChecked()
			}
			if !tenant {
				server.Report, server.Asked, server.Answered = report, asked, time.Now()
			}
		})
	}
	wg.Wait()
	return all, secretsChecked
}

// fleet fails at a server that has not caught up, whose list would be empty or outdated.
func (d doctorService) fleet(ctx context.Context, tenant bool) (*musterv1.ListDataPlanesResponse, error) {
	if err := d.s.store.Ready(); err != nil {
		return nil, err
	}
	fleet, err := d.s.admin.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{AllGroups: true})
	if err == nil && !tenant {
		fleet.FailingDependencies = append(fleet.FailingDependencies, d.s.fleet.ServerDependencies()[""]...) // those of no group
	}
	return fleet, err
}

// refersToSecrets reports whether a group has secrets that the leader looks up periodically, as it does not those of claims.
func refersToSecrets(g *state.Group) bool {
	for _, v := range []state.View{g.View(), g.Stable().View()} {
		for ref := range v.SecretRefs() {
			if _, claimed := claim.Parse(ref); !claimed {
				return true
			}
		}
	}
	return false
}

// lookUpSecrets refreshes the secrets, and records the term if this server leads.
func (s *Server) lookUpSecrets(ctx context.Context) error {
	st, _ := s.store.Status() // without one the term is 0, which no leader has
	leads := s.leads()
	err := s.admin.RefreshSecrets(ctx)
	if leads {
		s.secretsTerm.Store(st.Term)
	}
	return err
}

// lastManualBackup returns the zero time if the audit log has none.
func lastManualBackup(st *state.State) time.Time {
	const action = "save-snapshot"
	for batch := range st.Audit() {
		if !bytes.Contains(batch.GetRecords(), []byte(action)) {
			continue // decoding the whole log would take most of the call's time
		}
		records := &musterv1.AuditRecords{}
		_ = proto.Unmarshal(batch.GetRecords(), records) // ListAuditRecords reports a damaged batch
		for _, r := range slices.Backward(records.GetRecords()) {
			if r.GetAction() == action && r.GetResult() == "ok" {
				return r.GetAt().AsTime()
			}
		}
	}
	return time.Time{}
}

// GetDebugInfo implements DoctorService.
func (d doctorService) GetDebugInfo(ctx context.Context, req *musterv1.GetDebugInfoRequest) (*musterv1.GetDebugInfoResponse, error) {
	id := req.GetServerId()
	if id == "" {
		id = d.s.cfg.ServerID
	} else if id != d.s.cfg.ServerID && !d.s.store.Member(id) {
		return nil, status.Errorf(codes.NotFound, "the cluster has no server %q", id)
	}
	report, err := d.s.reportOf(ctx, id, &musterv1.ServerReportRequest{Debug: true})
	if err != nil {
		// Not Unavailable, which would make clients try the other servers.
		return nil, status.Errorf(codes.FailedPrecondition, "server %s is unreachable: %v", id, err)
	}
	return report.GetDebug(), nil
}

// reportOf returns the report of a server, which may be this one.
func (s *Server) reportOf(ctx context.Context, id string, req *musterv1.ServerReportRequest) (*musterv1.ServerReport, error) {
	if id == s.cfg.ServerID {
		return s.report(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	message, err := proto.Marshal(&musterv1.PeerMessage{Message: &musterv1.PeerMessage_ServerReportRequest{ServerReportRequest: req}})
	if err != nil {
		return nil, err
	}
	response, err := s.store.Call(ctx, id, message)
	if err != nil {
		return nil, err
	}
	m := &musterv1.PeerMessage{}
	if err := proto.Unmarshal(response, m); err != nil {
		return nil, err
	}
	return m.GetServerReport(), nil
}

// report returns what only this server knows.
func (s *Server) report(ctx context.Context, req *musterv1.ServerReportRequest) (*musterv1.ServerReport, error) {
	st, err := s.store.Status()
	if err != nil {
		return nil, err
	}
	report := &musterv1.ServerReport{Time: timestamppb.Now(), LogBytes: st.LogBytes, FreeBytes: st.FreeBytes, Expirations: s.ownExpirations()}
	report.SecretsChecked = s.leads() && s.secretsTerm.Load() == st.Term
	report.FirstApiKey, report.SkippedEntries = s.acceptsOwnFirstKey(), st.SkippedEntries
	if err := s.store.ProbeLeader(ctx); err != nil {
		report.LeaderError = err.Error()
	}
	if s.backups != nil {
		report.Backups = s.backups.Status()
	}
	if !req.GetDebug() {
		return report, nil
	}
	metrics, metricsErr := compressed(s.writeMetrics)
	// With debug=1 the stacks have no arguments, which could be parts of secrets.
	goroutines, err := compressed(func(w io.Writer) error { return pprof.Lookup("goroutine").WriteTo(w, 1) })
	var heap bytes.Buffer
	heapErr := pprof.Lookup("heap").WriteTo(&heap, 0) // this format is compressed already
	report.Debug = &musterv1.GetDebugInfoResponse{Metrics: metrics, Goroutines: goroutines, HeapProfile: heap.Bytes()}
	return report, errors.Join(metricsErr, err, heapErr)
}

func (s *Server) writeMetrics(w io.Writer) error {
	families, err := s.metrics.Gather()
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
			return err
		}
	}
	return err
}

func compressed(write func(io.Writer) error) ([]byte, error) {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	err := errors.Join(write(w), w.Close())
	return b.Bytes(), err
}
