package server

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
)

const (
	// presenceInterval is the interval of requests to the other servers for their data
	// planes; presenceUrgent the one while somebody waits for acknowledgements.
	presenceInterval = 2 * time.Second
	presenceUrgent   = 100 * time.Millisecond
	// presenceTimeout bounds one request to one server.
	presenceTimeout = 500 * time.Millisecond
	// peerLostAfter is how long a server may be unreachable before its data planes count as
	// offline.
	peerLostAfter = 10 * time.Second
	// rememberInterval is how often the data planes are saved on disk, and rememberArrivals how often if
	// one has connected, which a wait after a crash must know of. Saving visits each of them, so a large
	// fleet waits rememberPerPlane for each, up to rememberAtLatest.
	rememberInterval = 30 * time.Second
	rememberArrivals = time.Second
	rememberPerPlane = 3 * time.Millisecond
	rememberAtLatest = 5 * time.Minute
	// fleetFile has this server's data planes, in the data directory.
	fleetFile = "fleet.pb"
)

// peerStore connects a server to the others.
type peerStore interface {
	ServerID() string
	Incarnations() map[string]uint64
	State() *state.State
	Call(ctx context.Context, id string, message []byte) ([]byte, error)
}

// presence exchanges the data planes of all servers, and saves this server's for its next
// process.
type presence struct {
	store    peerStore
	fleet    *fleet.Registry
	instance string
	version  string
	admin    string // the address of this server's admin port
	xds      string // the advertised address of its xDS port
	file     string
	logger   *slog.Logger
	now      func() time.Time
	// awaitGroups, if set, blocks while a starting server compiles its groups, and reports whether it
	// has. Until then the fleet skips reports.
	awaitGroups func(context.Context) bool
	loaded      sync.Once
	// ownWatches returns the traffic watches that this server leads, and watchTraffic gets those of the others.
	ownWatches   func() []*musterv1.TrafficWatch
	watchTraffic func([]*musterv1.TrafficWatch)

	mu    sync.Mutex
	peers map[string]*peerPresence // the other servers of the cluster
}

// peerPresence is another server.
type peerPresence struct {
	id string
	// incarnation tells the server from a removed one with its ID.
	incarnation uint64

	merging sync.Mutex // held while the outcome of a request reaches the fleet; guards removed
	removed bool

	asking sync.Mutex // held during a request; guards the next five
	// These come from its last answer.
	instance    string
	since       uint64
	unknown     []*musterv1.DataPlaneSet
	relaysSince uint64
	// allRelaysAt is when an answer last had all relays. Only such answers say when each was last seen.
	allRelaysAt time.Time

	mu             sync.Mutex
	version, admin string
	xds            string
	responded      bool // at least once
	release        release.Number
	heard          time.Time // when it last answered, or was added
	failing        bool
	lost           bool
}

func newPresence(store peerStore, registry *fleet.Registry, dataDir, version, adminAddr string, logger *slog.Logger) *presence {
	return &presence{
		store: store, fleet: registry, instance: rand.Text(), version: version, admin: adminAddr,
		file: filepath.Join(dataDir, fleetFile), logger: logger, now: time.Now, peers: map[string]*peerPresence{},
		ownWatches: func() []*musterv1.TrafficWatch { return nil }, watchTraffic: func([]*musterv1.TrafficWatch) {},
	}
}

// answer answers the request of another server.
func (p *presence) answer(req *musterv1.PresenceRequest) *musterv1.PresenceResponse {
	p.fleet.MergeForgotten(req.GetForgotten())
	since, relaysSince := req.GetSince(), req.GetRelaysSince()
	if req.GetInstance() != p.instance {
		since, relaysSince = 0, 0
	} else {
		p.fleet.ReportSingly(req.GetUnknown())
	}
	report := p.fleet.Report(since, req.GetAcceptsCohorts())
	relays, relaysUntil, brief := p.fleet.RelaysSince(relaysSince)
	return &musterv1.PresenceResponse{
		Instance: p.instance, Until: report.Until, More: report.More, DataPlanes: report.DataPlanes, Cohorts: report.Cohorts,
		Version: p.version, AdminAddress: p.admin, Relays: relays, RelaysUntil: relaysUntil, Brief: brief,
		TurnedAway: p.fleet.TurnedAwayHere(), Level: uint32(release.Current),
		XdsAddress: p.xds, FailingDependencies: p.fleet.Dependencies().Failing(), TrafficWatches: p.ownWatches(),
	}
}

// run exchanges presence until ctx ends. It starts with the saved data planes, whose groups must
// be published by then.
func (p *presence) run(ctx context.Context) error {
	p.loaded.Do(p.load)
	tick := time.NewTicker(presenceUrgent)
	defer tick.Stop()
	var exchanged, savedAt time.Time
	var keptChanges, keptArrivals uint64
	var pause time.Duration
	for {
		now := p.now()
		if p.updatePeers() || now.Sub(exchanged) >= presenceInterval || p.fleet.Waiting() {
			exchanged = now
			p.exchange(ctx, true)
		}
		changes, arrivals := p.fleet.Changes(), p.fleet.Arrivals()
		if since := now.Sub(savedAt); since >= pause && (arrivals != keptArrivals || changes != keptChanges && since >= rememberInterval) {
			var ok bool
			savedAt = now
			if pause, ok = p.save(); ok {
				keptChanges, keptArrivals = changes, arrivals
			} else {
				pause = max(pause, rememberInterval)
			}
		}
		select {
		case <-ctx.Done():
			p.save()
			return nil
		case <-tick.C:
		}
	}
}

// updatePeers updates the list of the other servers, and reports whether one is new.
func (p *presence) updatePeers() (added bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	members := p.store.Incarnations()
	if len(members) == 0 {
		return false // the store is starting or stopping
	}
	for id, peer := range p.peers {
		if members[id] != peer.incarnation {
			delete(p.peers, id)
			peer.remove()
			p.fleet.PeerLost(id)
		}
	}
	for id, incarnation := range members {
		if id != p.store.ServerID() && p.peers[id] == nil {
			p.peers[id], added = &peerPresence{id: id, incarnation: incarnation, heard: p.now()}, true
		}
	}
	return added
}

// Refresh requests the changes of every server that is not failing, also before run has started.
func (p *presence) Refresh(ctx context.Context) {
	if p.awaitGroups != nil && !p.awaitGroups(ctx) {
		return
	}
	p.loaded.Do(p.load) // a wait must know the data planes of the last process
	p.updatePeers()
	p.exchange(ctx, false)
}

// exchange requests the changes of all servers at once. Callers who wait for the result leave
// out failing servers.
func (p *presence) exchange(ctx context.Context, everyone bool) {
	var wg sync.WaitGroup
	for _, peer := range p.list() {
		if everyone || !peer.isFailing() {
			wg.Go(func() { p.exchangeWith(ctx, peer) })
		}
	}
	wg.Wait()
}

// list returns the other servers by id.
func (p *presence) list() []*peerPresence {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Values(p.peers), func(a, b *peerPresence) int { return strings.Compare(a.id, b.id) })
}

func (p *presence) exchangeWith(caller context.Context, peer *peerPresence) {
	peer.asking.Lock()
	defer peer.asking.Unlock()
	// The time starts here, as the caller may have waited for the lock.
	ctx, cancel := context.WithTimeout(caller, presenceTimeout)
	defer cancel()
	for {
		resp, err := p.request(ctx, peer)
		if err != nil && caller.Err() != nil {
			return // the caller left; the server may be fine
		}
		if more := p.merge(peer, resp, err); !more {
			return
		}
	}
}

// merge passes the outcome of a request to the fleet, and reports whether the server has more changes. The caller holds
// peer.asking.
func (p *presence) merge(peer *peerPresence, resp *musterv1.PresenceResponse, err error) (more bool) {
	peer.merging.Lock()
	defer peer.merging.Unlock()
	if peer.removed {
		return false // nothing would ever drop its data planes, or they would count as its replacement's
	}
	if err != nil {
		if peer.failed(p.now()) {
			p.logger.Warn("server unreachable, its data planes count as offline", "peer", peer.id, "error", err)
			p.fleet.PeerLost(peer.id)
			peer.instance, peer.since = "", 0
		}
		return false
	}
	peer.answered(resp, p.now())
	p.watchTraffic(resp.GetTrafficWatches())
	if peer.relaysSince = resp.GetRelaysUntil(); resp.GetBrief() {
		p.fleet.MergePeerProgress(peer.id, resp.GetRelays())
	} else {
		peer.allRelaysAt = p.now()
		p.fleet.MergePeerRelays(peer.id, resp.GetRelays())
	}
	p.fleet.MergePeerTurnedAway(peer.id, resp.GetTurnedAway())
	p.fleet.MergePeerDependencies(peer.id, resp.GetFailingDependencies())
	complete, unknown := p.fleet.MergePeerReport(peer.id, resp.GetInstance(), resp.GetDataPlanes(), resp.GetCohorts())
	if !complete {
		peer.instance, peer.since = "", 0
		return false
	}
	peer.instance, peer.since, peer.unknown = resp.GetInstance(), resp.GetUntil(), unknown
	return resp.GetMore()
}

func (p *presence) request(ctx context.Context, peer *peerPresence) (*musterv1.PresenceResponse, error) {
	if p.now().Sub(peer.allRelaysAt) >= presenceInterval {
		peer.relaysSince = 0
	}
	message, err := proto.Marshal(&musterv1.PeerMessage{Message: &musterv1.PeerMessage_PresenceRequest{
		PresenceRequest: &musterv1.PresenceRequest{
			Instance: peer.instance, Since: peer.since, Forgotten: p.fleet.Forgotten(), AcceptsCohorts: true, Unknown: peer.unknown,
			RelaysSince: peer.relaysSince,
		},
	}})
	if err != nil {
		return nil, err
	}
	answer, err := p.store.Call(ctx, peer.id, message)
	if err != nil {
		return nil, err
	}
	m := &musterv1.PeerMessage{}
	if err := proto.Unmarshal(answer, m); err != nil {
		return nil, err
	}
	if m.GetPresenceResponse() == nil {
		return nil, errors.New("unexpected kind of response")
	}
	return m.GetPresenceResponse(), nil
}

// remove keeps the outcome of a request that is under way from the fleet.
func (peer *peerPresence) remove() {
	peer.merging.Lock()
	defer peer.merging.Unlock()
	peer.removed = true
}

func (peer *peerPresence) isFailing() bool {
	peer.mu.Lock()
	defer peer.mu.Unlock()
	return peer.failing
}

func (peer *peerPresence) answered(resp *musterv1.PresenceResponse, now time.Time) {
	peer.mu.Lock()
	defer peer.mu.Unlock()
	peer.heard, peer.failing, peer.lost = now, false, false
	peer.version, peer.admin, peer.release = resp.GetVersion(), resp.GetAdminAddress(), release.Number(resp.GetLevel())
	peer.xds, peer.responded = resp.GetXdsAddress(), true
}

// failed records that the server did not answer. It returns true once, when the server has been
// unreachable for peerLostAfter.
func (peer *peerPresence) failed(now time.Time) bool {
	peer.mu.Lock()
	defer peer.mu.Unlock()
	peer.failing = true
	if peer.lost || now.Sub(peer.heard) < peerLostAfter {
		return false
	}
	peer.lost = true
	return true
}

// peerInfo implements admin.PeerInfo.
func (p *presence) peerInfo(id string) (version, adminAddress string, n release.Number) {
	if id == p.store.ServerID() {
		return p.version, p.admin, release.Current
	}
	p.mu.Lock()
	peer := p.peers[id]
	p.mu.Unlock()
	if peer == nil {
		return "", "", 0
	}
	peer.mu.Lock()
	defer peer.mu.Unlock()
	return peer.version, peer.admin, peer.release
}

// load imports the saved data planes. A file that cannot be read is ignored: the data planes
// will reconnect.
func (p *presence) load() {
	data, err := os.ReadFile(p.file)
	kept := &musterv1.RememberedFleet{}
	if err == nil {
		err = proto.Unmarshal(data, kept)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		p.logger.Warn("cannot read the saved data planes", "file", p.file, "error", err)
	default:
		p.fleet.Import(kept)
	}
}

// save writes the data planes to disk, and returns how long to wait at least before the next time and whether
// it succeeded.
func (p *presence) save() (pause time.Duration, ok bool) {
	saved := p.fleet.Export()
	data, err := proto.Marshal(saved)
	if err == nil {
		err = atomicfile.Write(p.file, data, 0o600)
	}
	if err != nil {
		p.logger.Warn("cannot save the data planes", "file", p.file, "error", err)
	}
	return min(max(time.Duration(len(saved.GetDataPlanes()))*rememberPerPlane, rememberArrivals), rememberAtLatest), err == nil
}
