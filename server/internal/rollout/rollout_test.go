package rollout_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/rollout"
)

const (
	finish = musterv1.RolloutAction_ROLLOUT_ACTION_FINISH
	revert = musterv1.RolloutAction_ROLLOUT_ACTION_REVERT
)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"5%:2m,region=eu-1:approve,100%":                       "5 map[] 2m0s false; 0 map[region:eu-1] 0s true; errors 2 latency 20",
		"a=b+c=d:e:0s, 100%:1h; errors=0.5%,latency=off":       "0 map[a:b c:d:e] 0s false; 100 map[] 1h0m0s false; errors 0.5 latency 0",
		"5%:1s;quiet=proceed,webhook=https://ci.test/gate?a=b": "5 map[] 1s false; errors 2 latency 20",
		"":                                  "write a share or a label",
		"100%":                              "write a share or a label",
		"5%,100%":                           "write a share or a label",
		"0%:1m":                             "from 1% to 100%",
		"2.5%:1m":                           "from 1% to 100%",
		"50%:1m,5%:1m":                      "shares must increase",
		"5%:soon":                           "neither approve nor a duration",
		"5%:-1s":                            "neither approve nor a duration",
		"region:1m":                         "labels with different keys",
		"5%:1m;":                            "the options are",
		"5%:1m;errors=NaN%":                 "write off, or a percentage",
		"5%:1m;errors=2":                    "write off, or a percentage",
		"5%:1m;deadline=0s":                 "write off, or a duration",
		"5%:1m;quiet=yes":                   "write proceed or wait",
		"5%:1m;webhook=https://a:b@ci.test": "without a password",
	} {
		plan, err := rollout.Parse(text)
		got := fmt.Sprint(err)
		if err == nil {
			got = ""
			for _, s := range plan.GetSteps() {
				got += fmt.Sprintf("%d %v %v %v; ", s.GetPercent(), s.GetSelector(), s.GetHold().AsDuration(), s.GetApprove())
			}
			got += fmt.Sprintf("errors %v latency %v", plan.GetErrors(), plan.GetLatency())
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

// world runs a rollout in virtual time, on data planes below four relays.
type world struct {
	now     time.Time
	planes  []*musterv1.DataPlane
	rollout *musterv1.Rollout
	judge   *rollout.Judge
	last    rollout.Verdict
}

func fleet(n int) (planes []*musterv1.DataPlane) {
	for i := range n {
		planes = append(planes, &musterv1.DataPlane{
			Id: fmt.Sprintf("dp-%02d", i), Stageable: true, Epoch: 1, State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED,
			Hops: []*musterv1.RelayHop{{Relay: fmt.Sprint("relay-", i%4)}}, Labels: map[string]string{"site": fmt.Sprint(i % 4)},
		})
	}
	return planes
}

func start(t *testing.T, id uint64, text string) *world {
	t.Helper()
	w := &world{now: time.Unix(1e9, 0), planes: fleet(40)}
	plan, err := rollout.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	cohort, err := rollout.Start(id, plan, w.planes)
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(cohort)
	w.rollout = &musterv1.Rollout{
		Id: id, Epoch: 1, State: musterv1.RolloutState_ROLLOUT_STATE_RUNNING, Plan: plan, Cohort: cohort, StepRevision: id, StepStartedAt: timestamppb.New(w.now),
		Staged: []*musterv1.ResourceKey{{Kind: musterv1.Kind_KIND_ROUTE, Id: "route-0"}},
	}
	w.judge = rollout.NewJudge(w.rollout, impact.Traffic{Changed: []string{"route-0"}, Added: []string{"new"}})
	return w
}

func (w *world) canaries() []*musterv1.DataPlane {
	return slices.DeleteFunc(slices.Clone(w.planes), func(dp *musterv1.DataPlane) bool { return !slices.Contains(w.rollout.GetCohort(), dp.GetId()) })
}

// run decides every second until the rollout ends or the time is up, and returns the last action.
func (w *world) run(d time.Duration, traffic func(cohort bool, planes int) []*musterv1.RouteTraffic) musterv1.RolloutAction {
	r := w.rollout
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(time.Second) {
		for _, dp := range w.planes {
			if dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED {
				dp.Revision = r.GetStepRevision()
			}
		}
		if n := len(r.GetCohort()); traffic != nil {
			w.judge.Add(&musterv1.RolloutTraffic{Id: r.GetId(), Cohort: traffic(true, n), Rest: traffic(false, len(w.planes)-n)})
		}
		w.last = w.judge.Decide(r, 1, w.planes, w.now)
		switch t := w.last.Transition; t.GetAction() {
		case finish, revert:
			return t.GetAction()
		case musterv1.RolloutAction_ROLLOUT_ACTION_ADVANCE:
			r.Step, r.StepStartedAt, r.Approved = r.GetStep()+1, timestamppb.New(w.now), false
			fallthrough
		case musterv1.RolloutAction_ROLLOUT_ACTION_EXTEND:
			r.Cohort, r.StepRevision = slices.Sorted(slices.Values(append(r.Cohort, t.GetCohort()...))), r.GetStepRevision()+1
		}
	}
	return 0
}

// steady returns 10 fast, good requests for each data plane and each of two routes, after a change to the cohort's first.
func steady(change func(*musterv1.RouteTraffic)) func(bool, int) []*musterv1.RouteTraffic {
	return func(cohort bool, planes int) (routes []*musterv1.RouteTraffic) {
		for i, n := 0, uint64(10*planes); i < 2 && n > 0; i++ {
			routes = append(routes, &musterv1.RouteTraffic{Route: fmt.Sprint("route-", i), Requests: n, SuccessLatency: []uint64{n}})
		}
		if cohort && change != nil {
			change(routes[0])
		}
		return routes
	}
}

func TestJudge(t *testing.T) {
	const plan = "5%:1m,site=1:30s,100%"
	offline := func(reason musterv1.OfflineReason) func(*world) {
		return func(w *world) {
			for _, dp := range w.canaries() {
				dp.State, dp.OfflineReason = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE, reason
			}
		}
	}
	refusing := func(revision uint64, route string) func(*world) {
		return func(w *world) {
			w.canaries()[0].Refusals = []*musterv1.Refusal{{Revision: revision, Detail: "bad", Objects: []*musterv1.ResourceKey{{Kind: musterv1.Kind_KIND_ROUTE, Id: route}}}}
		}
	}
	failing := steady(func(r *musterv1.RouteTraffic) { r.Errors = r.GetRequests() })
	for _, c := range []struct {
		name, plan string
		prepare    func(*world)
		traffic    func(bool, int) []*musterv1.RouteTraffic
		want       musterv1.RolloutAction
		status     string
	}{
		{"a good change", plan, nil, steady(nil), finish, "step 2 passed"},
		{"a step of everybody has a baseline", "5%:1m,100%:1m", nil, steady(nil), finish, "step 2 passed"},
		{"500", plan, nil, failing, revert, "gate errors failed on route route-0: 100.0% of 20 requests in the cohort, 0.0% of 380 in the rest"},
		{"500 with the gate off", plan + ";errors=off", nil, failing, finish, "passed"},
		{"500 on a new route", plan, nil, steady(func(r *musterv1.RouteTraffic) { r.Route, r.Errors = "new", r.GetRequests() }), revert, "on route new"},
		{"401", plan, nil, steady(func(r *musterv1.RouteTraffic) { r.Denied = r.GetRequests() / 2 }), revert, "gate denied failed on route route-0"},
		{"a route that matches no more", plan, nil, steady(func(r *musterv1.RouteTraffic) { r.Route, r.Denied = "", r.GetRequests() }), revert, "gate denied failed on all routes"},
		{"slow", plan, nil, steady(func(r *musterv1.RouteTraffic) { r.SuccessLatency = []uint64{5: r.GetRequests()} }), revert, "gate latency failed"},
		{"slower, but fast", plan, nil, steady(func(r *musterv1.RouteTraffic) { r.SuccessLatency = []uint64{2: r.GetRequests()} }), finish, "passed"},
		{"no traffic", plan, nil, nil, 0, "too little traffic"},
		{"traffic only on other routes", plan, nil, steady(func(r *musterv1.RouteTraffic) { r.Route = "route-1" }), 0, "route route-0 had 0 requests in the cohort instead of"},
		{"the changed route has no traffic", plan, nil, func(cohort bool, n int) []*musterv1.RouteTraffic { return steady(nil)(cohort, n)[1:] }, 0, "the changed routes had 0 requests"},
		{"no traffic, and the plan proceeds", plan + ";quiet=proceed", nil, nil, finish, "passed with too little traffic"},
		{"an approval is missing", "5%:approve", nil, steady(nil), 0, "waiting for approval"},
		{"an approval ends the wait for traffic", "5%:1h", func(w *world) { w.rollout.Approved = true }, nil, finish, "was approved with too little traffic"},
		{"an approval does not override a gate", "5%:1h", func(w *world) { w.rollout.Approved = true }, failing, revert, "gate errors"},
		{"paused", plan, func(w *world) { w.rollout.State = musterv1.RolloutState_ROLLOUT_STATE_PAUSED }, steady(nil), 0, "paused"},
		{"paused and failing", plan, func(w *world) { w.rollout.State = musterv1.RolloutState_ROLLOUT_STATE_PAUSED }, failing, revert, "gate errors"},
		{"a refusal", plan, refusing(7, "route-0"), nil, revert, "refused route/route-0: bad"},
		{"a refusal before a clean stop", plan, func(w *world) {
			refusing(7, "route-0")(w)
			offline(musterv1.OfflineReason_OFFLINE_REASON_STOPPED)(w)
		}, nil, revert, "refused route/route-0: bad"},
		{"an earlier refusal", plan, refusing(6, "route-0"), steady(nil), finish, "passed"},
		{"a refusal of another write", plan, refusing(8, "route-1"), steady(nil), finish, "passed"},
		{"lost canaries", "5%:0s;quiet=proceed", offline(musterv1.OfflineReason_OFFLINE_REASON_LOST), nil, revert, "2 of the cohort's 2 data planes are lost"},
		{"stopped canaries are replaced", plan, offline(musterv1.OfflineReason_OFFLINE_REASON_STOPPED), steady(nil), finish, "passed"},
		{"a canary that never acknowledges", plan, func(w *world) { w.canaries()[0].State = musterv1.DataPlaneState_DATA_PLANE_STATE_STALE }, steady(nil), revert, "do not acknowledge"},
		{"the next step's site is offline", "site=0:1s,site=1:1s", func(w *world) {
			w.planes = slices.DeleteFunc(w.planes, func(dp *musterv1.DataPlane) bool { return dp.GetLabels()["site"] == "1" })
		}, steady(nil), 0, "no connected data plane with site=1"},
		{"500 on the only route", plan, nil, func(cohort bool, n int) []*musterv1.RouteTraffic { return failing(cohort, n)[:1] }, revert, "on route route-0"},
		{"a restore", plan, func(w *world) { w.rollout.Epoch = 0 }, nil, revert, "restored"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := start(t, 7, c.plan)
			if c.prepare != nil {
				c.prepare(w)
			}
			if got := w.run(6*time.Minute, c.traffic); got != c.want || !strings.Contains(w.last.Progress.GetStatus(), c.status) {
				t.Errorf("got %v (%s), want %v (%s)", got, w.last.Progress.GetStatus(), c.want, c.status)
			}
		})
	}
}

func TestJudge_PassesOnlyWhatTheTrafficShows(t *testing.T) {
	type routes = []*musterv1.RouteTraffic
	of := func(route string, requests, errors uint64) *musterv1.RouteTraffic {
		return &musterv1.RouteTraffic{Route: route, Requests: requests, Errors: errors}
	}
	for _, c := range []struct {
		cohort, rest routes
		want         musterv1.RolloutAction
		status       string
	}{
		{routes{of("a", 100, 25)}, routes{of("a", 100, 0)}, 0, "too little traffic: gate errors is undecided on route a: 25.0% of 100 requests in the cohort, 0.0% of 100"},
		{routes{of("a", 1000, 250)}, routes{of("a", 1000, 0)}, revert, "gate errors failed"},
		{routes{of("a", 500, 0), of("b", 3, 3)}, routes{of("a", 9500, 0), of("b", 57, 0)}, 0, "gate errors is undecided on route b"},
		{routes{of("a", 500, 0), of("b", 5, 5)}, routes{of("a", 9500, 0), of("b", 95, 0)}, revert, "gate errors failed on route b"},
		{routes{of("a", 500, 0), of("b", 1, 1)}, routes{of("a", 750_000, 0), of("b", 1500, 15)}, finish, "step 1 passed"},
		{routes{of("a", 500, 0), of("b", 3, 0), of("other", 3, 3)}, routes{of("a", 9500, 0), of("b", 57, 0), of("other", 57, 0)}, finish, "step 1 passed"},
		{routes{of("a", 950, 0), {Requests: 50, Denied: 50}}, routes{of("a", 19000, 0), of("b", 1000, 0)}, 0, "route b had 0 requests in the cohort instead of about 50"},
		{routes{of("a", 500, 0)}, routes{of("a", 9500, 0), of("b", 20, 0)}, finish, "passed, but 1 of the 2 changed routes had no requests in the cohort: b"},
	} {
		w := start(t, 7, "5%:10s")
		w.judge = rollout.NewJudge(w.rollout, impact.Traffic{Changed: []string{"a", "b"}})
		w.judge.Add(&musterv1.RolloutTraffic{Id: 7, Cohort: c.cohort, Rest: c.rest})
		if got := w.run(time.Minute, nil); got != c.want || !strings.Contains(w.last.Progress.GetStatus(), c.status) {
			t.Errorf("got %v (%s), want %v (%s)", got, w.last.Progress.GetStatus(), c.want, c.status)
		}
	}
}

func TestJudge_HoursOfGoodTrafficDoNotHideAFailure(t *testing.T) {
	w := start(t, 7, "5%:approve")
	w.run(3*time.Hour, steady(nil))
	if got := w.run(2*time.Minute, steady(func(r *musterv1.RouteTraffic) { r.Errors = r.GetRequests() / 4 })); got != revert {
		t.Errorf("got %v: %s", got, w.last.Progress.GetStatus())
	}
}

func TestJudge_AnApprovedStepStillAsksTheWebhook(t *testing.T) {
	w := start(t, 7, "5%:approve;webhook=https://ci.test")
	w.rollout.Approved = true
	if got := w.run(time.Second, steady(nil)); got != finish || !w.last.AskWebhook {
		t.Errorf("got %v, and asks: %v", got, w.last.AskWebhook)
	}
}

func TestJudge_ANewLeaderHoldsAgain(t *testing.T) {
	w := start(t, 7, "5%:1m")
	w.run(59*time.Second, steady(nil))
	w.judge = rollout.NewJudge(w.rollout, impact.Traffic{Wide: true})
	if got := w.run(59*time.Second, steady(nil)); got != 0 || w.run(5*time.Second, steady(nil)) != finish {
		t.Errorf("got %v: %s", got, w.last.Progress.GetStatus())
	}
}

func TestJudge_ACrashingCanaryDoesNotPass(t *testing.T) {
	for crashes, want := range map[int]musterv1.RolloutAction{3: finish, 5: revert} {
		w := start(t, 7, "5%:1m")
		got := w.run(40*time.Second, steady(nil))
		for i := 0; i < crashes && got == 0; i++ {
			w.canaries()[0].State = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
			if got = w.run(2*time.Second, steady(nil)); got == 0 {
				w.canaries()[0].State = musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
				got = w.run(40*time.Second, steady(nil))
			}
		}
		if got == finish {
			t.Errorf("%d crashes: the step passed without a minute free of them", crashes)
		} else if got == 0 {
			got = w.run(time.Minute, steady(nil))
		}
		if got != want {
			t.Errorf("%d crashes: got %v (%s), want %v", crashes, got, w.last.Progress.GetStatus(), want)
		}
	}
}

// The cohort is never complete in these loops, and no member is offline for long.
func TestJudge_ACrashLoopReverts(t *testing.T) {
	const synced, stale = musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED, musterv1.DataPlaneState_DATA_PLANE_STATE_STALE
	for name, c := range map[string]struct {
		up     musterv1.DataPlaneState
		reason musterv1.OfflineReason
	}{
		"before the ACK":      {stale, musterv1.OfflineReason_OFFLINE_REASON_LOST},
		"after the ACK":       {synced, musterv1.OfflineReason_OFFLINE_REASON_LOST},
		"by a liveness probe": {synced, musterv1.OfflineReason_OFFLINE_REASON_STOPPED},
	} {
		w := start(t, 7, "5%:5m")
		var got musterv1.RolloutAction
		for i := 0; i < 20 && got == 0; i++ {
			down, up := w.canaries()[i%2], w.canaries()[1-i%2]
			down.State, down.OfflineReason = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE, c.reason
			up.State, up.OfflineReason = c.up, 0
			got = w.run(10*time.Second, steady(nil))
		}
		if got != revert || !strings.Contains(w.last.Progress.GetStatus(), "keep restarting") {
			t.Errorf("%s: got %v: %s", name, got, w.last.Progress.GetStatus())
		}
	}
}

// Servers with xds_connection_age cause these reconnects.
func TestJudge_ToleratesOnlyOccasionalBriefOutages(t *testing.T) {
	for every, want := range map[time.Duration]musterv1.RolloutAction{90 * time.Second: finish, 10 * time.Second: revert} {
		w := start(t, 7, "5%:20m")
		var got musterv1.RolloutAction
		for end := w.now.Add(22 * time.Minute); got == 0 && w.now.Before(end); {
			w.canaries()[0].State = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
			if got = w.run(time.Second, steady(nil)); got == 0 {
				w.canaries()[0].State = musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
				got = w.run(every, steady(nil))
			}
		}
		if got != want {
			t.Errorf("every %v: got %v (%s), want %v", every, got, w.last.Progress.GetStatus(), want)
		}
	}
}

func TestJudge_AStoppedCanaryIsNotLostWhenTheFleetForgetsIt(t *testing.T) {
	w := start(t, 7, "5%:2m")
	stopped := w.canaries()[0]
	stopped.State, stopped.OfflineReason = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE, musterv1.OfflineReason_OFFLINE_REASON_STOPPED
	w.run(time.Second, steady(nil))
	w.planes = slices.DeleteFunc(w.planes, func(dp *musterv1.DataPlane) bool { return dp == stopped })
	if got := w.run(3*time.Minute, steady(nil)); got != finish {
		t.Errorf("got %v: %s", got, w.last.Progress.GetStatus())
	}
}

func TestJudge_LabelsThatCoverTheFleetKeepABaseline(t *testing.T) {
	w := start(t, 7, "site=0:10s,site=1:10s,site=2:10s,site=3:1m")
	for w.rollout.GetStep() < 3 {
		w.run(time.Second, steady(nil))
	}
	if got := w.run(time.Minute, steady(func(r *musterv1.RouteTraffic) { r.Errors = r.GetRequests() / 4 })); got != revert {
		t.Errorf("got %v: %s", got, w.last.Progress.GetStatus())
	}
}

func TestStart_SpreadsOverSitesAndSkipsWhoCannotTakePart(t *testing.T) {
	planes := fleet(1000)
	for _, dp := range planes[:500] {
		dp.Stageable = false
	}
	plan, _ := rollout.Parse("2%:1m")
	cohort, err := rollout.Start(1, plan, planes)
	sites := map[string]int{}
	for _, dp := range planes[500:] {
		if slices.Contains(cohort, dp.GetId()) {
			sites[dp.GetLabels()["site"]]++
		}
	}
	if err != nil || len(cohort) != 20 || fmt.Sprint(sites) != "map[0:5 1:5 2:5 3:5]" {
		t.Errorf("%d data planes by site: %v (%v)", len(cohort), sites, err)
	}
	plan, _ = rollout.Parse("2%:1m,site=9:1m")
	if _, err := rollout.Start(1, plan, planes); err == nil || !strings.Contains(err.Error(), "with site=9") {
		t.Errorf("a selector that matches nobody: %v", err)
	}
}

// noisy returns the traffic of a harmless change on 20 routes. Routes differ in load, errors, refusals and latency. The
// cohort's machines are up to a third worse than the others, and incidents of an upstream hit both sides.
func noisy(random *rand.Rand) func(bool, int) []*musterv1.RouteTraffic {
	type profile struct {
		errors, denied float64
		bucket         int
	}
	var profiles []profile
	for range 20 {
		profiles = append(profiles, profile{0.03 * random.Float64(), 0.2 * random.Float64(), random.IntN(7)})
	}
	worse, incident := 1+random.Float64()/3, 0.0
	return func(cohort bool, planes int) (routes []*musterv1.RouteTraffic) {
		factor := 1.0
		if cohort {
			factor, incident = worse, incident*0.8
			if random.IntN(60) == 0 {
				incident = 0.3 * random.Float64()
			}
		}
		for i, p := range profiles {
			t := &musterv1.RouteTraffic{Route: fmt.Sprint("route-", i), SuccessLatency: make([]uint64, 12)}
			for range int(random.ExpFloat64() * float64(2*planes) / float64(1+i)) {
				t.Requests++
				if chance := random.Float64(); chance < p.errors*factor+incident {
					t.Errors++
				} else if chance > 1-p.denied {
					t.Denied++
				}
				t.SuccessLatency[min(11, p.bucket+int(random.ExpFloat64()*factor+5*incident))]++
			}
			routes = append(routes, t)
		}
		return routes
	}
}

func TestJudge_RarelyRevertsHarmlessChangesUnderNoise(t *testing.T) {
	testmode.SkipIfShort(t)
	reverted := 0
	for seed := range uint64(100) {
		w := start(t, seed+1, "5%:2m,25%:1m,100%")
		switch w.run(time.Hour, noisy(rand.New(rand.NewPCG(seed, 1)))) {
		case finish:
		case revert:
			reverted++
			t.Logf("seed %d: %s", seed, w.last.Progress.GetStatus())
		default:
			t.Fatalf("seed %d did not end: %s", seed, w.last.Progress.GetStatus())
		}
	}
	t.Logf("%d of 100 were reverted", reverted)
	if reverted > 1 {
		t.Fail()
	}
}

func TestJudge_TheChartOfAQuickRevertHasItsRequests(t *testing.T) {
	w := start(t, 7, "5%:2m")
	w.run(time.Second, nil)
	action := w.run(time.Second, func(cohort bool, _ int) []*musterv1.RouteTraffic {
		if cohort {
			return []*musterv1.RouteTraffic{{Route: "route-0", Requests: 50, Errors: 50}}
		}
		return []*musterv1.RouteTraffic{{Route: "route-0", Requests: 500}}
	})
	if points := w.last.Progress.GetPoints(); action != revert || points[len(points)-1].GetCohort().GetErrors() != 50 {
		t.Errorf("%v with the points %v", action, points)
	}
}

func TestJudge_WaitsForCountsBeforeSuggestingApproval(t *testing.T) {
	w := start(t, 7, "5%:1s")
	for _, want := range []string{"waiting for request counts", "too little traffic"} {
		if got := w.run(15*time.Second, nil); got != 0 || !strings.HasPrefix(w.last.Progress.GetStatus(), want) {
			t.Errorf("got %v (%s), want %s", got, w.last.Progress.GetStatus(), want)
		}
	}
}

func TestJudge_DoesNotPassOnTheCountsOfAnotherRolloutWithItsID(t *testing.T) {
	for name, prepare := range map[string]func(*world){
		"it has just ended": func(w *world) { w.judge.SameIDRanAt(w.now) },
		"a member still serves it": func(w *world) {
			dp := w.canaries()[0]
			dp.Epoch, dp.Revision = 0, 7
			w.judge.Decide(w.rollout, 1, w.planes, w.now)
			dp.Epoch = 1
		},
	} {
		w := start(t, 7, "5%:1s")
		prepare(w)
		if w.run(10*time.Second, steady(nil)) != 0 || w.run(time.Minute, nil) != 0 {
			t.Errorf("%s: %s", name, w.last.Progress.GetStatus())
		}
		if w.run(time.Minute, steady(nil)) != finish {
			t.Errorf("%s, with its own counts: %s", name, w.last.Progress.GetStatus())
		}
	}
}
