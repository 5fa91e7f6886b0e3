package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/chaos/oracle"
)

// rollouts are those of the shop's route /staged, whose response names its configuration. Their steps
// select one data plane each by its label and wait for approval, so the oracle knows who may serve a
// candidate without asking the servers. A refused start and an unprovoked revert are legal.
type rollouts struct {
	saw oracle.Rollouts
	// restores is odd during a restore or recovery, until the sites have converged.
	restores atomic.Int64
	// lying hides the cohort from the oracle; see proveOutsider.
	lying atomic.Bool
	// ended counts the rollouts after which all data planes served one configuration, by state.
	ended [musterv1.RolloutState_ROLLOUT_STATE_REVERTED + 1]atomic.Int64

	// Only steer uses these.
	started, counted int
}

// The fates that rollouts are meant to have, in turn.
const (
	fateFinish = iota
	fateAbort
	fateRevert
	fates
)

// failingPath makes the upstream respond with 500.
const failingPath = "/failing"

// revertLimit is how long a failing candidate may run before it is aborted. Faults can keep its
// traffic from the leader.
const revertLimit = 30 * time.Second

// intent is the message of a rollout, so that it survives restores and calls with unknown outcomes.
type intent struct{ stable, candidate, fate int }

const intentFormat = "from %d to %d, fate %d"

func intentOf(r *musterv1.Rollout) (i intent, err error) {
	_, err = fmt.Sscanf(r.GetMessage(), intentFormat, &i.stable, &i.candidate, &i.fate)
	return i, err
}

// staging is the state of the route /staged at the servers.
type staging struct {
	intent
	rollout  *musterv1.Rollout // the newest; nil if the history has none
	revision uint64
	stored   int
}

func (st staging) running() bool {
	return st.rollout.GetState() == musterv1.RolloutState_ROLLOUT_STATE_RUNNING
}

// expected returns the configuration that a data plane must end up with.
func (st staging) expected(plane string) int {
	switch {
	case st.rollout == nil:
		return st.stored
	case st.rollout.GetState() == musterv1.RolloutState_ROLLOUT_STATE_FINISHED || slices.Contains(st.rollout.GetCohort(), plane):
		return st.candidate
	}
	return st.stable
}

// staging reads the route first, so a write that expects its revision also expects the rollout.
func (s *sites) staging(ctx context.Context, n *node) (st staging, err error) {
	conn, err := s.conn(n)
	if err != nil {
		return st, err
	}
	ctx, cancel := context.WithTimeout(s.auth(ctx), opTimeout)
	defer cancel()
	route, err := musterv1.NewAdminServiceClient(conn).GetResource(ctx, &musterv1.GetResourceRequest{
		Group: shop, Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "staged"},
	})
	if err != nil {
		return st, err
	}
	uri := route.GetResource().GetResource().GetRoute().GetPlugins()["proxy-rewrite"].GetFields()["uri"].GetStringValue()
	st.revision = route.GetRevision()
	if st.stored, err = strconv.Atoi(path.Base(uri)); err != nil {
		return st, err
	}
	resp, err := musterv1.NewRolloutServiceClient(conn).GetRollout(ctx, &musterv1.GetRolloutRequest{Group: shop})
	if st.rollout = resp.GetRollout(); st.rollout != nil {
		st.intent, err = intentOf(st.rollout)
	}
	return st, err
}

// steer takes the next action on the rollouts. A new one starts only when the last has left all data
// planes with one configuration; if it never does, the next check fails.
func (s *sites) steer(ctx context.Context, n *node) error {
	r := &s.rollouts
	conn, err := s.conn(n)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	st, err := s.staging(ctx, n)
	if err != nil {
		return err
	}
	if st.rollout.GetState() == musterv1.RolloutState_ROLLOUT_STATE_FINISHED {
		r.saw.Finished(st.candidate)
	}
	if st.running() {
		if req := r.action(st); req != nil {
			_, err = musterv1.NewRolloutServiceClient(conn).ChangeRollout(s.auth(ctx), req)
		}
		return err
	}
	if r.saw.Serving(st.expected("")) < len(s.planes) || st.stored != st.expected("") {
		return nil
	}
	if st.candidate > r.counted {
		r.counted = st.candidate
		r.ended[st.rollout.GetState()].Add(1)
	}
	if _, err = musterv1.NewAdminServiceClient(conn).Commit(s.auth(ctx), r.next(st, s.planes)); err == nil {
		r.started++
	}
	return err
}

// next returns the start of a rollout to two of the data planes in turn.
func (r *rollouts) next(st staging, planes []*site) *musterv1.CommitRequest {
	order := rand.Perm(len(planes))
	first, second := planes[order[0]].id, planes[order[1]].id
	cohort := []string{first}
	if r.lying.Load() {
		cohort = nil
	}
	candidate, fate := r.saw.Next(cohort...), r.started%fates
	uri := fmt.Sprint("/", candidate)
	if fate == fateRevert {
		uri = failingPath + uri
	}
	rewrite := &structpb.Struct{Fields: map[string]*structpb.Value{"uri": structpb.NewStringValue(uri)}}
	return &musterv1.CommitRequest{
		Group: shop, ExpectedRevision: &st.revision, Message: fmt.Sprintf(intentFormat, st.stored, candidate, fate),
		Rollout: fmt.Sprintf("site=%s:approve,site=%s:approve,100%%", first, second),
		Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{
			Id: "staged", ServiceId: shop, Uris: []string{"/staged"}, Plugins: map[string]*structpb.Struct{"proxy-rewrite": rewrite},
		}}}}}},
	}
}

// action returns the call that brings a running rollout nearer to its fate, or nil to wait. It informs
// the oracle of whom the call admits.
func (r *rollouts) action(st staging) *musterv1.ChangeRolloutRequest {
	step, steps := st.rollout.GetStep(), st.rollout.GetPlan().GetSteps()
	req := &musterv1.ChangeRolloutRequest{Group: shop, Id: st.rollout.GetId(), Step: &step, Action: musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE}
	age := time.Since(st.rollout.GetStepStartedAt().AsTime()).Abs() // a wrong clock may have dated it
	switch {
	case age < time.Second, st.fate == fateRevert && age < revertLimit:
		return nil
	case st.fate == fateRevert, st.fate == fateAbort && step > 0:
		req.Action = musterv1.RolloutAction_ROLLOUT_ACTION_ABORT
	case step == 0:
		r.saw.Allow(st.candidate, steps[1].GetSelector()["site"])
	default:
		r.saw.Allow(st.candidate)
	}
	return req
}

// staged returns the configuration that a data plane serves at /staged.
func (s *site) staged(client *http.Client) (int, error) {
	resp, err := client.Get(s.origin() + "/staged")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(path.Base(string(body)))
}

// watch passes what a data plane serves to the oracle, until ctx ends. Its requests are also the traffic
// for the gates. load checks for failed requests.
func (s *sites) watch(ctx context.Context, p *site) {
	client := &http.Client{Timeout: convergeLimit, Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	disturbed := func() func() bool {
		killed, stopped, restored := during(&p.outages), during(&p.stops), during(&s.rollouts.restores)
		return func() bool { return killed() || stopped() || restored() }
	}
	for sinceLast := disturbed(); sleep.For(ctx, 2*requestInterval); {
		sinceThis := disturbed()
		n, err := p.staged(client)
		if err != nil {
			continue
		}
		if sinceLast() {
			s.rollouts.saw.Forget(p.id)
		}
		s.rollouts.saw.Saw(p.id, n)
		sinceLast = sinceThis
	}
}

// onTheirSides returns nil if every data plane serves its side of the running rollout, or else the one
// configuration that the last rollout left.
func (s *sites) onTheirSides(ctx context.Context, n *node, epoch uint64) error {
	st, err := s.staging(ctx, n)
	switch {
	case err != nil:
		return err
	case st.running() && st.rollout.GetEpoch() != epoch:
		return fmt.Errorf("rollout %d of epoch %d still runs in epoch %d", st.rollout.GetId(), st.rollout.GetEpoch(), epoch)
	case !st.running() && st.stored != st.expected(""):
		return fmt.Errorf("the servers store configuration %d after rollout {%v}", st.stored, st.rollout)
	}
	for _, p := range s.planes {
		if got, err := p.staged(connecting); err != nil {
			return err
		} else if got != st.expected(p.id) {
			return fmt.Errorf("%s serves configuration %d, want %d, with rollout {%v}", p.id, got, st.expected(p.id), st.rollout)
		}
	}
	return nil
}

// proveOutsider starts rollouts without telling the oracle their first cohort.
func proveOutsider(ctx context.Context, w *world, _ *rand.Rand) error {
	w.sites.rollouts.lying.Store(true)
	for deadline := time.Now().Add(healLimit); time.Now().Before(deadline) && sleep.For(ctx, requestInterval); {
		if broken := w.sites.rollouts.saw.Take(); len(broken) > 0 {
			return &violation{broken}
		}
	}
	return nil
}
