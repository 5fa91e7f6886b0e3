package acme

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/fleet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// simulation is a leader with the real state machine, and with a clock, a fleet and a CA that the test controls. Jobs run only within
// step, so the test can use the fields between steps.
type simulation struct {
	t       *testing.T
	manager *Manager
	leader  *leader
	issuers Issuers
	now     time.Time
	// offline has the groups without data planes, and behind those whose data planes acknowledge nothing.
	offline, behind map[string]bool

	mu    sync.Mutex
	state *state.State
	// storeErr fails all commands.
	storeErr   error
	deliveries int

	signer   crypto.Signer
	lifetime time.Duration
	// fault decides about each call of the CA, by its method and name.
	fault func(call, name string) error
	// suggest returns the window of a certificate.
	suggest func(leaf *x509.Certificate) window
	// wrongURLs have no CA, and aliases lead to the CA at another URL.
	wrongURLs map[string]bool
	aliases   map[string]string
	// keepsFailedOrders lets an order go on after a failed validation, as step-ca does.
	keepsFailedOrders bool
	accounts          map[string]*fakeAccount // by URL
	orders            []*simulatedOrder
	issued            int
}

func newSimulation(t *testing.T, groups ...string) *simulation {
	t.Helper()
	s := &simulation{
		t: t, state: state.New(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), offline: map[string]bool{}, behind: map[string]bool{}, lifetime: 90 * day,
		issuers: Issuers{"ca": {URL: "https://ca.test/dir", Names: []string{"*.test"}, Serves: func(string) bool { return true }}},
		fault:   func(string, string) error { return nil }, suggest: func(*x509.Certificate) window { return window{} },
		accounts: map[string]*fakeAccount{},
	}
	s.signer, _ = parseKey(newKey())
	s.manager = New(Config{
		Store: s, Fleet: s, Now: func() time.Time { return s.now }, Issuers: func() (Issuers, error) { return s.issuers, nil },
		Deliver: s.deliver, ClockLead: func() time.Duration { return 0 }, Logger: slog.New(slog.DiscardHandler),
	})
	s.manager.connect = s.connect
	s.restart()
	for _, id := range groups {
		s.must(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Name: id, Level: state.GroupLevel}}})
	}
	return s
}

func (s *simulation) State() *state.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

func (*simulation) ReadIndex(context.Context) error { return nil }

func (s *simulation) Apply(_ context.Context, cmd *musterv1.Command) (result state.Result, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	cmd.Time = timestamppb.New(s.now)
	if s.storeErr == nil {
		s.state, result = s.state.Apply(cmd)
	}
	return result, s.storeErr
}

func (s *simulation) must(cmd *musterv1.Command) {
	s.t.Helper()
	if result, err := s.Apply(s.t.Context(), cmd); err != nil || result.Err != nil {
		s.t.Fatal(err, result.Err)
	}
}

func (s *simulation) deliver(ctx context.Context, group string, secrets map[string]string) error {
	result, err := s.Apply(ctx, &musterv1.Command{Author: "muster", Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: group, Secrets: secrets}}})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deliveries++
	return errors.Join(err, result.Err)
}

func (s *simulation) Live(group string) int {
	if s.offline[group] {
		return 0
	}
	return 1
}

func (s *simulation) Wait(_ context.Context, group string, _ fleet.WaitSpec, progress func(*musterv1.WaitResponse) error) error {
	return progress(&musterv1.WaitResponse{Connected: uint32(s.Live(group)), Done: !s.offline[group] && !s.behind[group]})
}

// restart gives the simulation a leader that remembers nothing.
func (s *simulation) restart() { s.leader = s.manager.newLeader() }

// run takes a step after each interval of a time.
func (s *simulation) run(total, every time.Duration) {
	for end := s.now.Add(total); s.now.Before(end); {
		s.now = s.now.Add(every)
		s.leader.step(s.t.Context())
		s.leader.jobs.Wait()
	}
}

// settle gives the leader the time for a first certificate.
func (s *simulation) settle() { s.run(10*time.Second, time.Second) }

func (s *simulation) group(id string) *state.Group {
	g, _ := s.State().Group(id)
	return g
}

// commit commits the objects of a YAML flow mapping, with the secrets of their new claims, or deletes `-KEY`.
func (s *simulation) commit(group, text string, rollout ...*musterv1.RolloutTransition) {
	s.t.Helper()
	cmd := &musterv1.CommitCommand{Group: group}
	if key, err := resource.ParseKey(strings.TrimPrefix(text, "-")); err == nil && text[0] == '-' {
		cmd.Changes, text = []*musterv1.Change{{Action: &musterv1.Change_Delete{Delete: key.Proto()}}}, "ssls: []"
	}
	file, problems := resource.Decoder{}.File("test.yaml", []byte("{"+text+"}"))
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		s.t.Fatal(refused)
	}
	var claims []claim.Claim
	for _, r := range file.Resources {
		cmd.Changes, claims = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}), append(claims, claim.Of(r.GetSsl())...)
	}
	cmd.Secrets, _ = s.manager.Lookup(s.group(group), claims, func(*state.Entry) bool { return true })
	if len(rollout) > 0 {
		cmd.Rollout = rollout[0]
	}
	s.must(&musterv1.Command{Author: "ann", Command: &musterv1.Command_Commit{Commit: cmd}})
}

// claim makes ssl/s of a group claim names.
func (s *simulation) claim(group string, names ...string) {
	s.t.Helper()
	s.commit(group, fmt.Sprintf("ssls: [{id: s, acme: ca, snis: ['%s']}]", strings.Join(names, "', '")))
}

func (s *simulation) secret(group, name string) claim.Secret {
	return claim.Claim{Issuer: "ca", Name: name}.Secret(s.group(group).Stable().View().Secret)
}

// wantStatus checks that the names of a group, as `NAME STATE: REASON` and separated by commas, begin with a text.
func (s *simulation) wantStatus(group, want string) {
	s.t.Helper()
	var lines []string
	s.manager.readIssuers()
	for _, n := range s.manager.Status(s.group(group)) {
		lines = append(lines, strings.TrimSuffix(fmt.Sprintf("%s %s: %s", n.GetName(), strings.TrimPrefix(n.GetState().String(), "ACME_STATE_"), n.GetReason()), ": "))
	}
	if got := strings.Join(lines, ", "); !strings.HasPrefix(got, want) {
		s.t.Errorf("status of %s:\ngot  %s\nwant %s", group, got, want)
	}
}

func (s *simulation) wantOrders(want int) {
	s.t.Helper()
	if len(s.orders) != want {
		s.t.Errorf("%d orders, want %d", len(s.orders), want)
	}
}

// failOn returns a fault for one method of the CA, and a name or "" for all.
func failOn(call, name string, err error) func(string, string) error {
	return func(c, n string) error {
		if c == call && (name == "" || n == name) {
			return err
		}
		return nil
	}
}

// year runs a group with many names through a year, in which a user commits each week, and one name comes and goes each month.
func year(t *testing.T, names int, every time.Duration) {
	t.Helper()
	s := newSimulation(t, "g")
	s.leader.slots, s.issuers["ca"].MaxNames = names, names+4
	s.suggest = func(leaf *x509.Certificate) window { // as Let's Encrypt does, but asking for a check only once a day
		return window{leaf.NotBefore.Add(59 * day), leaf.NotBefore.Add(61 * day), s.now.Add(day)}
	}
	for first := 0; first < names; first += 100 {
		var snis []string
		for i := first; i < min(first+100, names); i++ {
			snis = append(snis, fmt.Sprintf("n%d.test", i))
		}
		s.commit("g", fmt.Sprintf("ssls: [{acme: ca, snis: [%s]}]", strings.Join(snis, ", ")))
	}
	var written []uint64
	for w := range 52 {
		if w%4 == 0 {
			s.claim("g", fmt.Sprintf("week%d.test", w))
		} else {
			s.commit("g", fmt.Sprintf("upstreams: [{id: u%d, nodes: []}]", w))
		}
		written = append(written, s.group("g").Revision())
		s.run(30*time.Second, 5*time.Second)
		for range 7 {
			s.run(day, every)
			for _, n := range s.manager.Status(s.group("g")) {
				if n.GetState() != musterv1.AcmeState_ACME_STATE_ISSUED || n.GetExpiresAt().AsTime().Sub(s.now) < 29*day {
					t.Fatalf("in week %d: %v", w, n)
				}
			}
		}
	}
	s.wantOrders(7*names + 13) // one every 59 to 60 days
	for _, revision := range written {
		if _, kept := s.group("g").RevisionInfo(revision); !kept {
			t.Errorf("the user's revision %d is gone", revision)
		}
	}
	records := 0
	for range s.State().ACMERecords() {
		records++
	}
	if want := 1 + names + 3; records != want { // the account, and the months whose certificates are still valid
		t.Errorf("%d records, want %d", records, want)
	}
	// Each delivery can make a user's transaction start again.
	t.Logf("%d certificates in %d deliveries", s.issued, s.deliveries)
	if s.deliveries > 50 {
		t.Errorf("%d deliveries", s.deliveries)
	}
}
