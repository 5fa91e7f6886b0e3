package acme

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

const firstURL, secondURL = "https://ca.test/dir", "https://second.test/dir"

// issuedSimulation returns a simulation whose group g has a certificate for x.test.
func issuedSimulation(t *testing.T, further ...string) *simulation {
	t.Helper()
	s := newSimulation(t, append(further, "g")...)
	s.claim("g", "x.test")
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
	return s
}

func TestIssuersURL_PuttingItBackOrdersNothing(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*simulation)
		status  string
	}{
		"no CA": {func(s *simulation) { s.wrongURLs = map[string]bool{secondURL: true} }, "x.test FAILING: the CA's directory responded with 404"},
		"no account": {func(s *simulation) {
			s.fault = failOn("register", "", &caError{reason: "rateLimited", retryAt: s.now.Add(day)})
		}, "x.test FAILING: rateLimited"},
		"no certificate": {func(s *simulation) { s.fault = failOn("order", "", errCAA) }, "x.test FAILING: caa"},
		"the same CA":    {func(s *simulation) { s.aliases = map[string]string{secondURL: firstURL} }, "x.test ISSUED"},
	} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", restarts), func(t *testing.T) {
				s := issuedSimulation(t, "later")
				held := s.secret("g", "x.test")
				change := func(url, want string) {
					s.issuers["ca"].URL = url
					for range 10 {
						if restarts {
							s.restart()
						}
						s.run(4*time.Second, time.Second)
					}
					s.wantStatus("g", want)
				}
				c.prepare(s)
				change(secondURL, c.status)
				s.claim("later", "x.test")
				s.fault = failOn("", "", nil)
				if s.secret("later", "x.test") != held {
					t.Error("a further group lacks the valid certificate")
				}
				change(firstURL, "x.test ISSUED")
				s.run(day, time.Hour)
				s.wantOrders(1)
				if s.secret("g", "x.test") != held {
					t.Error("the certificate has changed")
				}
			})
		}
	}
}

func TestIssuersURL_AnotherCAIgnoresThePausesOfTheFirst(t *testing.T) {
	for call, fault := range map[string]caError{"validate": *errCAA, "order": *errDown} {
		s := newSimulation(t, "g")
		fault.retryAt = s.now.Add(day)
		s.fault = failOn(call, "", &fault)
		s.claim("g", "x.test")
		s.settle()
		s.wantStatus("g", "x.test FAILING")
		s.fault, s.issuers["ca"].URL = failOn("", "", nil), secondURL
		s.restart()
		s.settle()
		s.wantStatus("g", "x.test ISSUED")
	}
}

func TestIssuersURL_ALeaderThatStopsAtAnyCallOrdersOnce(t *testing.T) {
	for _, call := range []string{"connect", "register", "order", "validate", "download"} {
		t.Run(call, func(t *testing.T) {
			s := issuedSimulation(t)
			first := s.secret("g", "x.test")
			s.issuers["ca"].URL = secondURL
			s.fault = func(c, _ string) error {
				if c == call {
					s.storeErr = errors.New("no leader")
				}
				return nil
			}
			s.settle()
			if s.secret("g", "x.test") != first || s.State().ACMERecord("ca", "x.test").GetChain() != first.Cert {
				t.Error("the certificate is gone before its replacement is stored")
			}
			s.fault, s.storeErr = failOn("", "", nil), nil
			s.restart()
			s.run(time.Minute, time.Second)
			s.wantStatus("g", "x.test ISSUED")
			if s.issued != 2 || len(s.accounts) != 2 || s.secret("g", "x.test") == first {
				t.Errorf("%d certificates and %d accounts", s.issued, len(s.accounts))
			}
		})
	}
}

// A leader of 0.6 moves the account before it registers, and empties the records of the names.
func TestIssuersURL_AChangeThatTheLastReleaseBeganIsFinished(t *testing.T) {
	s := issuedSimulation(t)
	s.issuers["ca"].URL = secondURL
	for r := range s.State().ACMERecords() {
		moved := &musterv1.AcmeRecord{Issuer: "ca", Name: r.GetName(), Version: r.GetVersion(), Groups: r.GetGroups(), Directory: secondURL}
		if r.GetName() == "" {
			moved.Key = r.GetKey()
		}
		if err := s.manager.write(t.Context(), replacement(moved)); err != nil {
			t.Fatal(err)
		}
	}
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
	s.wantOrders(2)
}

func (s *simulation) wantAccounts(valid, deactivated int) {
	s.t.Helper()
	counts := map[bool]int{}
	for _, a := range s.accounts {
		counts[a.deactivated]++
	}
	if counts[false] != valid || counts[true] != deactivated {
		s.t.Errorf("%d valid and %d deactivated accounts, want %d and %d", counts[false], counts[true], valid, deactivated)
	}
}

func TestReset_RegistersAtOnce(t *testing.T) {
	s := issuedSimulation(t)
	if err := s.manager.Reset(t.Context(), "ca"); err != nil {
		t.Fatal(err)
	}
	s.wantAccounts(1, 1)
	s.wantStatus("g", "x.test ISSUED")
}

// followerStore is a store whose state has a command only after ReadIndex.
type followerStore struct {
	*simulation
	applied *state.State
}

func (f *followerStore) State() *state.State { return f.applied }

func (f *followerStore) ReadIndex(context.Context) error {
	f.applied = f.simulation.State()
	return nil
}

func TestReset_AtAFollowerThatLags(t *testing.T) {
	s := issuedSimulation(t)
	cfg := s.manager.cfg
	cfg.Store = &followerStore{s, s.State()}
	follower := New(cfg)
	follower.connect = s.connect
	if err := follower.Reset(t.Context(), "ca"); err != nil {
		t.Fatal(err)
	}
	s.wantAccounts(1, 1)
	s.wantStatus("g", "x.test ISSUED")
}

func TestReset_ReportsARefusedAccountUntilThereIsOne(t *testing.T) {
	s := issuedSimulation(t)
	stolen := s.secret("g", "x.test")
	s.fault, s.offline["g"] = failOn("register", "", &caError{reason: "unauthorized: the binding is used up"}), true
	if err := s.manager.Reset(t.Context(), "ca"); !strings.Contains(fmt.Sprint(err), `gave no new one: "unauthorized: the binding is used up"`) {
		t.Errorf("got %v", err)
	}
	s.wantAccounts(0, 1)
	for range 3 {
		s.wantStatus("g", "x.test FAILING: unauthorized: the binding is used up")
		s.restart()
		s.run(time.Hour, time.Minute)
	}
	if after := s.secret("g", "x.test"); after.Thumbprint == stolen.Thumbprint || after.Cert != stolen.Cert {
		t.Error("data planes still answer the stolen key's challenges, or have lost the certificate")
	}
	s.fault, s.issuers["ca"].EABKeyID = failOn("", "", nil), "fresh"
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
	s.wantAccounts(1, 1)
	s.wantOrders(1)
}

func TestReset_DeactivatesTheAccountAlsoWhileTheURLIsWrong(t *testing.T) {
	s := issuedSimulation(t)
	s.issuers["ca"].URL, s.wrongURLs = secondURL, map[string]bool{secondURL: true}
	s.settle()
	if err := s.manager.Reset(t.Context(), "ca"); !strings.Contains(fmt.Sprint(err), "responded with 404") {
		t.Errorf("got %v", err)
	}
	s.wantAccounts(0, 1)
	s.issuers["ca"].URL = firstURL
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
	s.wantAccounts(1, 1)
	s.wantOrders(1)
}

func TestReset_AServerThatStopsLeavesATrueStatus(t *testing.T) {
	for call, want := range map[string]string{
		"deactivate": "x.test ISSUED", "deactivated": "x.test FAILING: unauthorized: the account is deactivated", "register": "x.test ISSUED",
	} {
		t.Run(call, func(t *testing.T) {
			s := issuedSimulation(t)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			s.fault = func(c, _ string) error {
				if c == call {
					stop()
				}
				return ctx.Err()
			}
			if err := s.manager.Reset(ctx, "ca"); err == nil {
				t.Error("the reset has succeeded")
			}
			s.wantStatus("g", "x.test PENDING: the issuer's account has yet to be registered")
			s.fault = failOn("", "", nil)
			s.restart()
			s.run(70*time.Second, time.Second)
			s.wantStatus("g", want)

			if err := errors.Join(s.manager.Reset(t.Context(), "ca"), s.manager.Renew(t.Context(), "g", claim.Claim{Issuer: "ca", Name: "x.test"})); err != nil {
				t.Fatal(err)
			}
			s.settle()
			s.wantStatus("g", "x.test ISSUED")
			s.wantOrders(2)
		})
	}
}

func TestStatus_AnExpiredNameOfARemovedIssuer(t *testing.T) {
	s := issuedSimulation(t)
	s.issuers = Issuers{}
	s.run(91*day, day)
	s.wantStatus("g", "x.test EXPIRED: the servers have no issuer ca")
}

func TestReset_DeactivatesTheKeyAtAnEarlierCA(t *testing.T) {
	for _, gone := range []bool{false, true} {
		s := issuedSimulation(t)
		stolen := s.State().ACMERecord("ca", "").GetKey()
		s.issuers["ca"].URL = stagingURL // x.test keeps its certificate from the first CA
		s.claim("g", "x.test", "y.test")
		s.settle()
		s.wrongURLs = map[string]bool{firstURL: gone}
		err := s.manager.Reset(t.Context(), "ca")
		if gone != (err != nil) || (gone && !strings.Contains(err.Error(), "earlier CA "+firstURL)) {
			t.Errorf("gone=%v: got %v", gone, err)
		}
		if s.State().ACMERecord("ca", "").GetKey() == stolen {
			t.Errorf("gone=%v: the stolen key is still in use", gone)
		}
		for url, account := range s.accounts {
			if !gone && account.key == stolen && !account.deactivated {
				t.Errorf("the stolen key still has the account %s", url)
			}
		}
	}
}

func TestChangedURL_AWaitingRenewalIsStillDelivered(t *testing.T) {
	s := issuedSimulation(t)
	first := s.secret("g", "x.test")
	for len(s.orders) < 2 {
		s.run(time.Hour, time.Hour)
	}
	if s.secret("g", "x.test") != first {
		t.Fatal("the renewal did not wait for its delivery")
	}
	s.issuers["ca"].URL = stagingURL
	s.run(2*day, time.Hour)
	if s.secret("g", "x.test").Cert != s.State().ACMERecord("ca", "x.test").GetChain() {
		t.Errorf("the group still has the old certificate: %v", s.manager.Status(s.group("g")))
	}
	s.wantOrders(2)
}
