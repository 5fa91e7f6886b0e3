package notify

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/discovery"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// hang is the status of a webhook that never responds.
const hang = -1

// world is the store, the data planes and the webhooks of a test in virtual time.
type world struct {
	t    *testing.T
	stop func() // the leader

	mu        sync.Mutex
	st        *state.State
	readOnly  bool
	progress  *musterv1.RolloutProgress
	refusals  []*musterv1.RefusalCount
	names     []*musterv1.AcmeName
	status    map[string]int // by path; 200 by default
	rejected  []string       // the names of events that get 400
	delay     time.Duration  // of each response
	attempts  []event
	delivered []event
	open      int
	failure   error
	clockLead time.Duration
}

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, st: state.New(), status: map[string]int{}, stop: func() {}}
		w.group("g")
		w.newLeader()
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) newLeader() {
	w.stop()
	n := New(Config{
		Hosts: discovery.Hosts{"chat.example.com"}, Store: w, Leads: func() bool { return true }, Logger: slog.New(slog.DiscardHandler),
		Progress: func(string) (p *musterv1.RolloutProgress) { w.locked(func() { p = w.progress }); return p },
		Refusals: func(string) (r []*musterv1.RefusalCount) { w.locked(func() { r = slices.Clone(w.refusals) }); return r },
		Report:   func(_ string, err error) { w.locked(func() { w.failure = err }) },

		AcmeNames: func(*state.Group) (names []*musterv1.AcmeName) { w.locked(func() { names = w.names }); return names },
		ClockLead: func() (lead time.Duration) { w.locked(func() { lead = w.clockLead }); return lead },
	})
	n.transport = w
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(ctx) })
	w.stop = func() { cancel(); running.Wait() }
}

func (w *world) State() (st *state.State) {
	w.locked(func() { st = w.st })
	return st
}

func (w *world) ReadIndex(context.Context) error { return nil }

func (w *world) Apply(_ context.Context, cmd *musterv1.Command) (res state.Result, err error) {
	w.locked(func() {
		if w.readOnly {
			err = context.DeadlineExceeded
			return
		}
		w.st, res = w.st.Apply(cmd)
	})
	return res, err
}

func (w *world) RoundTrip(req *http.Request) (*http.Response, error) {
	var e event
	if err := json.NewDecoder(req.Body).Decode(&e); err != nil || req.Header.Get("webhook-id") != e.ID {
		w.t.Errorf("%v, with the headers %v", err, req.Header)
	}
	code, delay := http.StatusOK, time.Duration(0)
	w.locked(func() {
		w.open++
		delay = w.delay
		w.attempts = append(w.attempts, e)
		if set := w.status[req.URL.Path]; set != 0 {
			code = set
		} else if slices.Contains(w.rejected, e.Name) {
			code = http.StatusBadRequest
		} else {
			w.delivered = append(w.delivered, e)
		}
	})
	defer w.locked(func() { w.open-- })
	if code == hang || (delay > 0 && !sleep.For(req.Context(), delay)) {
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	resp := &http.Response{StatusCode: code, Body: http.NoBody, Header: http.Header{}}
	if code == http.StatusTooManyRequests {
		resp.Header.Set("Retry-After", "30")
	}
	return resp, nil
}

func (w *world) do(cmd *musterv1.Command) {
	w.t.Helper()
	cmd.Author, cmd.Time = "ann", timestamppb.Now()
	var res state.Result
	w.locked(func() { w.st, res = w.st.Apply(cmd) })
	if res.Err != nil {
		w.t.Fatal(res.Err)
	}
}

func hookAt(path string) *musterv1.Notifications {
	return &musterv1.Notifications{Url: "https://chat.example.com/" + path, Secret: NewSecret()}
}

func (w *world) group(id string) {
	w.do(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Level: state.GroupLevel, Notifications: hookAt(id)}}})
}

func (w *world) setHook(n *musterv1.Notifications) {
	w.do(&musterv1.Command{Command: &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
		Group: &musterv1.Group{Id: "g", Notifications: n}, Fields: []string{state.FieldNotifications},
	}}})
}

// start starts a rollout of two steps, and returns its id.
func (w *world) start(group string) uint64 {
	g, _ := w.State().Group(group)
	service := &musterv1.Service{Id: "s", Name: "s", Desc: fmt.Sprint(g.Revision())}
	w.do(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
		Group: group, Message: "why",
		Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: service}}}}},
		Rollout: &musterv1.RolloutTransition{
			Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Cohort: []string{"gw"},
			Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{}, {}}},
		},
	}}})
	return g.Revision() + 1
}

func (w *world) act(action string) {
	g, _ := w.State().Group("g")
	w.do(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Message: "because", Rollout: &musterv1.RolloutTransition{
		Action: musterv1.RolloutAction(musterv1.RolloutAction_value["ROLLOUT_ACTION_"+action]), Id: g.Rollout().GetId(), Step: g.Rollout().GetStep(),
	}}}})
}

func (w *world) respond(path string, status int) { w.locked(func() { w.status["/"+path] = status }) }

func (w *world) refuse(refusals ...*musterv1.RefusalCount) {
	w.locked(func() { w.refusals = refusals })
}

func refusal(route string, revision uint64, dataPlanes uint32) *musterv1.RefusalCount {
	return &musterv1.RefusalCount{DataPlanes: dataPlanes, Refusal: &musterv1.Refusal{
		Objects: []*musterv1.ResourceKey{{Kind: musterv1.Kind_KIND_ROUTE, Id: route}}, Revision: revision, Author: "ann", Detail: "no",
	}}
}

// after lets time pass, and takes the requests that were made and those that succeeded.
func (w *world) after(d time.Duration) (attempts, delivered []event) {
	time.Sleep(d)
	synctest.Wait()
	w.locked(func() { attempts, delivered, w.attempts, w.delivered = w.attempts, w.delivered, nil, nil })
	return attempts, delivered
}

// expect checks the names of the events that are delivered next, without their prefix.
func (w *world) expect(d time.Duration, want string) []event {
	w.t.Helper()
	_, delivered := w.after(d)
	var names []string
	for _, e := range delivered {
		names = append(names, e.Name[strings.IndexByte(e.Name, '.')+1:])
	}
	if got := strings.Join(names, " "); got != want {
		w.t.Fatalf("delivered %q, want %q", got, want)
	}
	return delivered
}

func TestNotifier_TakesBackItsAdviceOnceIfTheCohortLooksWorse(t *testing.T) {
	inWorld(t, func(w *world) {
		id := w.start("g")
		wait := func(worse bool) {
			w.locked(func() {
				w.progress = &musterv1.RolloutProgress{Id: id, WaitsForApproval: true, LooksWorse: worse, Status: "too little traffic"}
			})
		}
		wait(false)
		w.expect(time.Minute, "started waiting")
		wait(true)
		if got := w.expect(time.Minute, "waiting")[0].Text; !strings.HasSuffix(got, "\nTo stop it: `muster rollout abort 1 -g g`") || strings.Contains(got, "approve") {
			t.Errorf("the text is %q", got)
		}
		for _, worse := range []bool{false, true} {
			wait(worse)
			w.expect(time.Minute, "")
		}
	})
}

func TestNotifier_TellsEachEventOnceInOrder(t *testing.T) {
	inWorld(t, func(w *world) {
		id := w.start("g")
		waitAt := func(step uint32) {
			w.locked(func() {
				w.progress = &musterv1.RolloutProgress{Id: id, Step: step, WaitsForApproval: true, Status: "a guard changed"}
			})
		}
		waitAt(0)
		want := "Rollout 1 in group `g` waits for approval at step 1 of 2: `a guard changed`\nBy `ann`: `why`\nTo go on: `muster rollout approve 1 -g g --step 1`"
		if got := w.expect(time.Minute, "started waiting")[1].Text; got != want {
			t.Errorf("the text is %q", got)
		}
		w.newLeader()
		w.act("PAUSE")
		w.act("RESUME")
		w.expect(time.Minute, "")
		w.act("ADVANCE")
		w.expect(time.Minute, "")
		waitAt(1)
		w.expect(time.Minute, "waiting")
		w.act("FINISH")
		w.start("g")
		w.act("REVERT")
		w.start("g")
		w.act("ABORT")
		if r := w.expect(time.Minute, "finished started reverted started aborted")[2].Rollout; *r != (rolloutFields{6, 1, 2, "ann", "why", "because"}) {
			t.Errorf("the reverted rollout is %+v", r)
		}
	})
}

func TestOutbox_AReplacementIsTwoEvents(t *testing.T) {
	inWorld(t, func(w *world) {
		w.stop()
		id := w.start("g")
		g, _ := w.State().Group("g")
		rev, _ := g.RevisionInfo(id)
		rev.Rollout.Replaced = &musterv1.Rollout{State: musterv1.RolloutState_ROLLOUT_STATE_ABORTED}
		var cursor *musterv1.NotificationCursor
		for _, want := range [][]string{{replaced, started}, {started}, nil} { // each by another leader
			o := newOutbox(cursor)
			o.readHistory(g)
			var names []string
			for _, e := range slices.Backward(o.queue) {
				names, cursor = slices.Insert(names, 0, e.Name), e.cursor
			}
			if !slices.Equal(names, want) {
				t.Errorf("queued %q, want %q", names, want)
			}
		}
	})
}

func TestNotifier_ANewLeaderContinues(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start("g")
		w.expect(time.Minute, "started")
		w.respond("g", http.StatusServiceUnavailable)
		w.act("REVERT")
		attempts, _ := w.after(time.Minute)
		w.newLeader()
		w.respond("g", 0)
		w.locked(func() { w.readOnly = true })
		first := w.expect(time.Minute, "reverted")
		w.newLeader() // after a leader that could not record the delivery
		w.locked(func() { w.readOnly = false })
		if again := w.expect(time.Minute, "reverted"); again[0].ID != first[0].ID || again[0].ID != attempts[0].ID {
			t.Errorf("the ids are %s, %s and %s", attempts[0].ID, first[0].ID, again[0].ID)
		}
		w.newLeader()
		w.expect(time.Minute, "")
	})
}

func TestNotifier_OnlyACorrectedWebhookGetsEarlierEvents(t *testing.T) {
	inWorld(t, func(w *world) {
		w.respond("g", http.StatusNotFound)
		w.start("g")
		w.expect(20*time.Minute, "")
		w.setHook(hookAt("corrected"))
		w.expect(2*time.Second, "started")
		w.setHook(nil)
		w.act("ABORT")
		w.expect(time.Minute, "")
		w.setHook(hookAt("new"))
		w.expect(time.Minute, "")
	})
}

func TestNotifier_AGroupThatIsCreatedAgainHasOtherIDs(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuse(refusal("a", 1, 1))
		first := w.expect(time.Minute, "refused")
		w.do(&musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g"}}})
		w.group("g")
		if second := w.expect(time.Minute, "refused"); second[0].ID == first[0].ID {
			t.Errorf("both have the id %s", first[0].ID)
		}
	})
}

func TestNotifier_RetriesAreBounded(t *testing.T) {
	for _, c := range []struct{ status, least, most int }{
		{http.StatusServiceUnavailable, 35, 50},
		{http.StatusTooManyRequests, 30, 45},
		{hang, 30, 45},
		{http.StatusBadRequest, 35, 50},
	} {
		inWorld(t, func(w *world) {
			w.respond("g", c.status)
			w.start("g")
			early, _ := w.after(25 * time.Second)
			if (len(early) == 1) != (c.status == http.StatusTooManyRequests) {
				t.Errorf("%d: %d attempts in 25 s", c.status, len(early))
			}
			late, _ := w.after(3 * time.Hour)
			if n := len(early) + len(late); n < c.least || n > c.most || w.failure == nil {
				t.Errorf("%d: %d attempts, and the failure is %v", c.status, n, w.failure)
			}
			w.respond("g", 0)
			w.newLeader()
			w.act("ABORT")
			w.expect(time.Minute, "aborted")
		})
	}
}

func TestNotifier_AStepOfTheClockDropsNoEvent(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.clockLead = 3 * time.Hour })
		w.respond("g", http.StatusServiceUnavailable)
		w.start("g")
		w.after(3 * time.Hour)
		w.respond("g", 0)
		w.expect(10*time.Minute, "started")
	})
}

func TestNotifier_WaitsForASlowWebhook(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.delay = 12 * time.Second })
		w.start("g")
		w.act("ABORT")
		w.expect(time.Minute, "started aborted")
	})
}

func TestNotifier_AURLThatRejectsEverythingLosesNothing(t *testing.T) {
	for name, repair := range map[string]func(*world){
		"another URL":  func(w *world) { w.setHook(hookAt("corrected")) },
		"the same URL": func(w *world) { w.respond("g", 0) },
	} {
		inWorld(t, func(w *world) {
			w.start("g")
			w.expect(time.Minute, "started")
			w.respond("g", http.StatusBadRequest) // the hook is deleted
			w.act("ABORT")
			w.start("g")
			w.act("REVERT")
			for range 2 {
				w.locked(func() { w.failure = nil })
				w.expect(20*time.Minute, "")
				w.locked(func() {
					if w.failure == nil {
						t.Errorf("before %s works, no failure is reported", name)
					}
				})
				w.newLeader()
			}
			w.expect(5*time.Minute, "")
			repair(w)
			w.expect(3*time.Minute, "aborted started reverted")
		})
	}
}

func TestNotifier_ARejectedEventBlocksNoLaterOnes(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.rejected = []string{started, reverted} })
		w.start("g")
		w.act("ABORT")
		if attempts, delivered := w.after(time.Minute); len(attempts) != maxRejections+1 || len(delivered) != 1 || delivered[0].Name != aborted {
			t.Fatalf("%d attempts delivered %+v", len(attempts), delivered)
		}
		w.start("g")
		w.act("REVERT")
		w.start("g")
		w.act("ABORT")
		w.expect(10*time.Second, "")
		w.newLeader()
		w.expect(5*time.Minute, "aborted")
		w.locked(func() { w.rejected = nil })
		w.newLeader()
		w.expect(time.Hour, "") // the rejected events are dropped for good
	})
}

func TestNotifier_AFullQueueKeepsTheNewest(t *testing.T) {
	inWorld(t, func(w *world) {
		w.respond("g", http.StatusServiceUnavailable)
		var last uint64
		for range 300 {
			last = w.start("g")
			w.act("ABORT")
			w.after(time.Second)
		}
		w.respond("g", 0)
		if _, got := w.after(10 * time.Minute); len(got) != maxQueue || got[maxQueue-1].Rollout.ID != last {
			t.Errorf("%d events", len(got))
		}
	})
}

func TestNotifier_HangingWebhooksDelayNobodyElse(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range 1000 {
			id := fmt.Sprint("hung-", i)
			w.respond(id, hang)
			w.group(id)
			w.start(id)
		}
		for range 4 {
			w.after(3 * time.Second)
			w.start("g")
			w.expect(2*time.Second, "started")
			w.act("ABORT")
			w.expect(2*time.Second, "aborted")
		}
		w.locked(func() {
			if w.open != maxRetries {
				t.Errorf("%d requests are open", w.open)
			}
		})
	})
}

func TestNotifier_ARefusalIsOneEvent(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuse(refusal("a", 3, 1))
		w.expect(1500*time.Millisecond, "")
		w.refuse(refusal("a", 3, 10_000))
		want := "Data planes of group `g` refuse configuration (NACK).\n10000 refusing `route/a` of r3 by `ann`: `no`\nSee `muster dp status -g g`"
		if got := w.expect(time.Minute, "refused")[0].Text; got != want {
			t.Errorf("the text is %q", got)
		}
		w.refuse() // they reconnect
		w.newLeader()
		w.expect(time.Minute, "")
		w.refuse(refusal("a", 3, 10_000))
		w.expect(time.Minute, "")

		w.refuse(refusal("a", 4, 1))
		w.after(1500 * time.Millisecond)
		w.refuse()
		w.expect(time.Minute, "refused")

		var many []*musterv1.RefusalCount
		for i := range 500 {
			many = append(many, refusal(fmt.Sprint("r", i), 5, 1))
		}
		w.refuse(many...)
		if e := w.expect(time.Minute, "refused")[0]; len(e.Refusals) != maxListed || e.RefusedObjects != maxRefusals {
			t.Errorf("%d refusals of %d objects", len(e.Refusals), e.RefusedObjects)
		}
	})
}

func TestNotifier_EndlessRefusalsAreBounded(t *testing.T) {
	inWorld(t, func(w *world) {
		events, lasting := 0, 0
		for i := range uint64(1800) {
			w.refuse(refusal("lasting", 1<<20, 1), refusal("new", i, 1))
			_, delivered := w.after(time.Second)
			for _, e := range delivered {
				events++
				lasting += strings.Count(e.Text, "route/lasting")
			}
		}
		g, _ := w.State().Group("g")
		if kept := len(g.Meta().GetNotifications().GetCursor().GetRefusals()); events < 30 || events > 30+refusalBurst || lasting != 1 || kept > 2*maxRefusals {
			t.Errorf("%d events in 30 minutes, %d with the lasting refusal; the cursor has %d", events, lasting, kept)
		}
	})
}
