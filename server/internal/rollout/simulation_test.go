package rollout_test

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/internal/rollout"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/wire"
)

// simulatedObjects is the stable side of every simulation. Its routes get the requests of usualFlows.
const simulatedObjects = `
upstreams: [{id: backend, nodes: {"10.0.0.1:80": 1}}, {id: archive, nodes: {"10.0.0.2:80": 1}}]
routes:
- {id: shop, uri: /shop/*, upstream_id: backend}
- {id: pay, uri: /pay, upstream_id: backend}
- {id: api, uri: /api/*, upstream_id: backend, plugins: {key-auth: {}}}
- {id: search, uri: /search, upstream_id: backend, plugins: {limit-count: {count: 1000, time_window: 1}}}
- {id: partners, uri: /*, host: partners.test, upstream_id: backend}
- {id: reports, uri: /reports, upstream_id: backend}
ssls: [{id: partners, snis: [partners.test], cert: c, key: k}]
`

// archives is the number of rarely used routes with the upstream archive.
const archives = 30

// flow is requests of one kind, and what happens to them.
type flow struct {
	// route serves them; "archive" is one of many. weight is their share of a data plane's requests.
	route  string
	weight float64
	// The shares of the outcomes; the others succeed. Those that are lost never reach a route.
	errors, denied, refused, redirected, lost float64
	// bucket is that of the fastest successes.
	bucket int
}

type flows map[string]*flow

func usualFlows(random *rand.Rand) flows {
	all := flows{
		"shop":     {route: "shop", weight: 0.26, denied: 0.03, redirected: 0.05, bucket: 1},
		"cart":     {route: "shop", weight: 0.08, denied: 0.03, redirected: 0.05, bucket: 1},
		"pay":      {route: "pay", weight: 0.06, refused: 0.04, bucket: 4},
		"api":      {route: "api", weight: 0.25, denied: 0.15, refused: 0.03, bucket: 2},
		"search":   {route: "search", weight: 0.12, refused: 0.01, bucket: 4},
		"partners": {route: "partners", weight: 0.15, denied: 0.01, bucket: 2},
		"reports":  {route: "reports", weight: 0.01, bucket: 7},
		"archive":  {route: "archive", weight: 0.05, denied: 0.1, bucket: 3},
		"scans":    {weight: 0.02, denied: 1},
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if f := all[name]; f.route != "" {
			f.errors = 0.02 * math.Pow(random.Float64(), 2)
		}
	}
	return all
}

func (all flows) clone() flows {
	c := flows{}
	for name, f := range all {
		c[name] = new(*f)
	}
	return c
}

// scenario is a change, and what it does to requests.
type scenario struct {
	name string
	// given are more objects of the stable side, and put and deleted the changed ones.
	given, put string
	deleted    []string
	// stable changes the requests on both sides, site those of the data planes with the label site=0, and then
	// candidate those of the cohort.
	stable, site, candidate func(flows)
	// after delays the effect of the candidate at each data plane.
	after time.Duration
	// platform is called each second, and may stop and start data planes.
	platform func(*simulation)
	// otherSites is set if the scenario needs more than one data plane.
	otherSites bool
	// guard is set if the change touches a guard or a stream route.
	guard bool
	plan  string // default: one of several
	// passIdle is that of the commit.
	passIdle bool
}

// simulatedPlane is a data plane with its own traffic and machine.
type simulatedPlane struct {
	*musterv1.DataPlane
	draw        uint32
	load, worse float64
	since       time.Time // when it got the candidate
}

// simulation runs the state machine and the judge in virtual time. Each data plane has 10 to 60 requests a second,
// which vary from second to second and drift by a fifth. Its machine is up to a third worse than the best, and
// about every two hours an incident fails up to 30% of all requests for some seconds. A third of the fleets are Envoys.
type simulation struct {
	t        *testing.T
	scenario scenario
	random   *rand.Rand
	now      time.Time
	state    *state.State
	judge    *rollout.Judge
	planes   []*simulatedPlane
	named    int
	// flows are by side and by whether the site is 0.
	flows          [2][2][]*flow
	rate, incident float64
	envoys         bool
	open           map[reportKey]*musterv1.RouteTraffic
	onTheWay       map[int64]*musterv1.RolloutTraffic
	progress       *musterv1.RolloutProgress
}

type reportKey struct {
	candidate bool
	step      uint32
	route     string
}

var simulatedCertificate = sync.OnceValues(func() (*pki.Leaf, error) {
	ca, err := pki.New("simulation")
	if err != nil {
		return nil, err
	}
	return ca.Leaf("partners.test")
})

func putsOf(t *testing.T, text string) (changes []*musterv1.Change) {
	t.Helper()
	file, problems := resource.Decoder{}.File("test.yaml", []byte(text))
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		t.Fatal(problems)
	}
	for _, r := range file.Resources {
		if ssl := r.GetSsl(); ssl != nil { // one that does not compile would have no effect
			leaf, err := simulatedCertificate()
			if err != nil {
				t.Fatal(err)
			}
			ssl.Cert, ssl.Key = leaf.CertPEM, leaf.KeyPEM
			if ssl.GetClient() != nil {
				ssl.Client.Ca = leaf.CertPEM
			}
		}
		changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	return changes
}

func stableState(t *testing.T) *state.State {
	t.Helper()
	changes := putsOf(t, simulatedObjects)
	for i := range archives {
		changes = append(changes, putsOf(t, fmt.Sprintf("routes: [{id: archive-%d, uri: /archive/%[1]d, upstream_id: archive}]", i))...)
	}
	s := &simulation{t: t, now: time.Unix(1e9, 0)}
	s.state, _ = state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	s.commit(&musterv1.CommitCommand{Changes: changes})
	return s.state
}

func simulate(t *testing.T, stable *state.State, c scenario, planes int, seed uint64) *simulation {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, uint64(planes)))
	s := &simulation{
		t: t, scenario: c, random: random, now: time.Unix(1e9, 0), state: stable, rate: 10 + 50*random.Float64(), envoys: random.IntN(3) == 0,
		open: map[reportKey]*musterv1.RouteTraffic{}, onTheWay: map[int64]*musterv1.RolloutTraffic{},
	}
	if c.given != "" {
		s.commit(&musterv1.CommitCommand{Changes: putsOf(t, c.given)})
	}
	for range planes {
		s.addPlane()
	}
	usual := usualFlows(random)
	for side := range s.flows {
		for site := range s.flows[side] {
			all := usual.clone()
			for i, change := range []func(flows){c.stable, c.site, c.candidate} {
				if change != nil && []bool{true, site == 1, side == 1}[i] {
					change(all)
				}
			}
			for _, name := range slices.Sorted(maps.Keys(all)) {
				s.flows[side][site] = append(s.flows[side][site], all[name])
			}
		}
	}
	text := c.plan
	if text == "" {
		text = []string{"5%:2m,100%", "10%:1m,50%:1m,100%", "site=0:2m,100%", "25%:1m,100%:1m"}[random.IntN(4)]
	}
	plan, err := rollout.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	plan.PassIdle = c.passIdle
	rollout.SetDeadline(plan)
	start := &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: plan}
	if start.Cohort, err = rollout.Start(s.group().NextRevision(), plan, s.fleet()); err != nil {
		t.Fatal(err)
	}
	rollout.CountApart(s.group().NextRevision(), start, s.fleet())
	cmd := &musterv1.CommitCommand{Rollout: start}
	if c.put != "" {
		cmd.Changes = putsOf(t, c.put)
	}
	for _, name := range c.deleted {
		key, _ := resource.ParseKey(name)
		cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
	}
	s.commit(cmd)
	if s.group().Rollout() == nil {
		t.Fatalf("%s stages nothing", c.name)
	}
	s.newLeader()
	return s
}

func (s *simulation) group() *state.Group {
	g, _ := s.state.Group("g")
	return g
}

func (s *simulation) commit(cmd *musterv1.CommitCommand) {
	s.t.Helper()
	cmd.Group = "g"
	next, result := s.state.Apply(&musterv1.Command{Time: timestamppb.New(s.now), Command: &musterv1.Command_Commit{Commit: cmd}})
	s.state = next
	if result.Err != nil {
		s.t.Fatal(result.Err)
	}
}

// act commits an operator's transition.
func (s *simulation) act(action musterv1.RolloutAction) {
	r := s.group().Rollout()
	s.commit(&musterv1.CommitCommand{Rollout: &musterv1.RolloutTransition{Action: action, Id: r.GetId(), Step: r.GetStep()}})
}

func (s *simulation) newLeader() {
	stable, _, _ := compile.Full(s.group().Stable().View())
	s.judge = rollout.JudgeOf(s.group(), stable)
}

// addPlane starts a data plane at the site that has the fewest.
func (s *simulation) addPlane() {
	var sites [4]int
	for _, dp := range s.connected() {
		sites[dp.GetLabels()["site"][0]-'0']++
	}
	s.named++
	dp := &musterv1.DataPlane{
		Id: fmt.Sprintf("dp-%d-%d", s.named, s.random.IntN(1000)), Stageable: true, Epoch: s.group().Epoch(), State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED,
		Labels: map[string]string{"site": fmt.Sprint(slices.Index(sites[:], slices.Min(sites[:])))},
	}
	if s.envoys {
		dp.UserAgent, dp.Agent = "envoy/1.40.0", true
	}
	s.planes = append(s.planes, &simulatedPlane{DataPlane: dp, draw: wire.Draw(dp.GetId()), load: 0.7 + 0.6*s.random.Float64(), worse: 1 + s.random.Float64()/3})
}

func (s *simulation) fleet() (all []*musterv1.DataPlane) {
	for _, dp := range s.planes {
		all = append(all, dp.DataPlane)
	}
	return all
}

func (s *simulation) connected() []*simulatedPlane {
	return slices.DeleteFunc(slices.Clone(s.planes), func(dp *simulatedPlane) bool {
		return dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
	})
}

// canariesFor returns the connected data planes that have had the candidate for some time.
func (s *simulation) canariesFor(d time.Duration) []*simulatedPlane {
	return slices.DeleteFunc(s.connected(), func(dp *simulatedPlane) bool { return dp.since.IsZero() || s.now.Sub(dp.since) < d })
}

func (dp *simulatedPlane) leave(reason musterv1.OfflineReason) {
	dp.State, dp.OfflineReason = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE, reason
}

func (s *simulation) elapsed() time.Duration { return s.now.Sub(time.Unix(1e9, 0)) }

// serve counts one second of a data plane's requests.
func (s *simulation) serve(dp *simulatedPlane, r *musterv1.Rollout) {
	candidate := slices.Contains(r.GetCohort(), dp.GetId())
	dp.Revision = s.group().Revision()
	if candidate && dp.since.IsZero() {
		dp.since = s.now
	}
	key := reportKey{candidate: candidate}
	if slices.Contains(r.GetMembers().GetCurrent(), dp.draw) {
		key.step = r.GetStep() + 1
	} else if slices.Contains(r.GetMembers().GetNext(), dp.draw) {
		key.step = r.GetStep() + 2
	}
	entry := func(route string) *musterv1.RouteTraffic {
		key.route = route
		if s.open[key] == nil {
			s.open[key] = &musterv1.RouteTraffic{Route: route, Step: key.step, SuccessLatency: make([]uint64, 12)}
		}
		return s.open[key]
	}
	var side, site int
	if candidate && s.now.Sub(dp.since) >= s.scenario.after {
		side = 1
	}
	if dp.GetLabels()["site"] == "0" {
		site = 1
	}
	rate := s.rate * dp.load * (1 + 0.2*math.Sin(s.rate+s.elapsed().Minutes()/2)) * max(0, 1+0.25*s.random.NormFloat64())
	if len(s.flows[side][site]) > 0 { // a data plane without requests reports nothing
		entry("").CountedMicros += 1e6
	}
	for _, f := range s.flows[side][site] {
		var t *musterv1.RouteTraffic
		mean := rate * f.weight * (1 - f.lost)
		for arrival := s.random.ExpFloat64(); arrival < mean; arrival += s.random.ExpFloat64() {
			if f.route == "archive" {
				t = entry(archiveNames[s.random.IntN(archives)])
			} else if t == nil {
				t = entry(f.route)
			}
			t.Requests, t.Classified = t.GetRequests()+1, t.GetClassified()+1
			switch chance := s.random.Float64(); {
			case s.random.Float64() < f.errors*dp.worse+s.incident && f.route != "":
				t.Errors++
			case chance < f.denied:
				t.Denied++
			case chance < f.denied+f.refused:
				t.Refused++
			case chance < f.denied+f.refused+f.redirected:
				t.Redirected++
			default:
				t.SuccessLatency[min(11, f.bucket+int(s.random.ExpFloat64()*0.6*dp.worse+5*s.incident))]++
			}
		}
	}
}

var archiveNames = func() (names []string) {
	for i := range archives {
		names = append(names, fmt.Sprint("archive-", i))
	}
	return names
}()

// report sends the counts on their way, as often and as late as those of gateways or of Envoys with agents.
func (s *simulation) report(r *musterv1.Rollout) {
	every, delay := int64(2), int64(2)
	if s.envoys {
		every, delay = 5, 4
	}
	if second := s.now.Unix(); second%every == 0 {
		t := &musterv1.RolloutTraffic{Id: r.GetId()}
		for key, route := range s.open {
			if key.candidate {
				t.Cohort = append(t.Cohort, route)
			} else {
				t.Rest = append(t.Rest, route)
			}
		}
		clear(s.open)
		if !s.envoys || s.elapsed() > 6*time.Second {
			s.onTheWay[second+delay] = t
		}
	}
	if t := s.onTheWay[s.now.Unix()]; t != nil {
		s.judge.Add(t)
		delete(s.onTheWay, s.now.Unix())
	}
}

// run simulates until the rollout ends or some time has passed, and returns its state and why it has that.
func (s *simulation) run(d time.Duration) string {
	for end := s.now.Add(d); s.group().Rollout() != nil && s.now.Before(end); {
		s.now = s.now.Add(time.Second)
		s.incident *= 0.85
		if s.random.IntN(7200) == 0 {
			s.incident = 0.3 * s.random.Float64()
		}
		if s.scenario.platform != nil {
			s.scenario.platform(s)
		}
		r := s.group().Rollout()
		for _, dp := range s.connected() {
			s.serve(dp, r)
		}
		s.report(r)
		if s.now.Unix()%2 == 0 {
			s.decide()
		}
	}
	return s.outcome()
}

func (s *simulation) decide() {
	v := s.judge.Decide(s.group().Rollout(), s.group().Epoch(), s.fleet(), s.now)
	s.progress = v.Progress
	if v.Transition != nil {
		s.commit(&musterv1.CommitCommand{Rollout: v.Transition, Message: v.Progress.GetStatus()})
	}
}

func (s *simulation) outcome() string {
	for r := range s.group().EndedRollouts() {
		return strings.ToLower(strings.TrimPrefix(r.GetState().String(), "ROLLOUT_STATE_")) + ": " + r.GetReason()
	}
	return "waits: " + s.progress.GetStatus()
}
