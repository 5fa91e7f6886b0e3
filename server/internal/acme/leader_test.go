package acme

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

var (
	errCAA  = &caError{reason: "caa: no\nentry"}
	errDown = &caError{reason: "the CA is unavailable", unreachable: true}
)

func TestYear_AFewNames(t *testing.T) { year(t, 5, 4*time.Hour) }

func TestLeader_OrdersOnceForAllGroups(t *testing.T) {
	s := newSimulation(t, "a", "b", "c")
	s.claim("a", "x.test", "Y.test")
	s.claim("b", "x.test")
	s.wantStatus("b", "x.test PENDING: the order has yet to begin")
	s.settle()
	s.claim("c", "y.test")
	s.wantStatus("c", "y.test ISSUED")
	s.restart()
	s.settle()
	s.wantOrders(2)
	s.wantStatus("a", "x.test ISSUED, y.test ISSUED")
	if x := s.secret("a", "x.test"); x != s.secret("b", "x.test") || len(x.Thumbprint) != 43 || x.Key == s.secret("a", "y.test").Key {
		t.Error("the groups have different secrets, or the names the same key")
	}
}

func TestLeader_WaitsForTheDataPlanes(t *testing.T) {
	s := newSimulation(t, "a", "b")
	s.offline["a"], s.offline["b"] = true, true
	s.claim("a", "x.test")
	s.run(time.Hour, time.Minute)
	s.wantStatus("a", "x.test PENDING: no data plane of the group is connected")

	s.offline["b"], s.behind["b"] = false, true
	s.claim("b", "x.test")
	s.run(time.Minute, time.Second)
	s.wantOrders(0)
	s.settle()
	s.wantStatus("a", "x.test ISSUED")

	s.offline["b"] = true
	s.run(66*day, day)
	s.wantStatus("a", "x.test FAILING: the renewal is overdue: no data plane")
	s.run(25*day, day)
	s.wantStatus("a", "x.test EXPIRED: no data plane")

	s.issuers["ca"].DNSCommand = "update" // needs none
	s.settle()
	s.wantStatus("a", "x.test ISSUED")
	if s.secret("a", "x.test").Thumbprint != "" {
		t.Error("data planes still respond to challenges")
	}
}

func TestLeader_NoGroupDelaysTheRenewalOfAnother(t *testing.T) {
	s := newSimulation(t, "a", "b")
	s.claim("a", "x.test")
	s.settle()
	s.now = s.now.Add(60 * day)
	s.claim("b", "x.test")
	s.run(time.Second, time.Second)
	s.wantOrders(2)
}

func TestLeader_NothingShortensTheBackoff(t *testing.T) {
	s := newSimulation(t, "g")
	s.fault = failOn("validate", "typo.test", errCAA)
	s.claim("g", "typo.test", "x.test")
	s.settle()
	s.wantStatus("g", "typo.test FAILING: caa: no entry, x.test ISSUED")
	backup := s.State()
	for _, pause := range slices.Concat(slices.Repeat([]time.Duration{5 * time.Second}, 30), slices.Repeat([]time.Duration{5 * time.Minute}, 600)) {
		s.run(pause, pause)
		if s.now.Minute()%30 == 2 {
			s.commit("g", "-ssl/s")
			s.run(time.Second, time.Second)
			s.state = backup.WithTrustOf(s.State(), nil, s.now)
			s.restart()
			s.run(time.Second, time.Second)
		}
	}
	var times []time.Time
	for _, o := range s.orders {
		if o.name == "typo.test" {
			times = append(times, o.at)
		}
	}
	want := []time.Duration{15 * time.Second, 2 * time.Minute, 15 * time.Minute, time.Hour, day, day}
	if len(times) != len(want)+1 || s.issued != 1 {
		t.Fatalf("%d certificates, and failed orders at %v", s.issued, times)
	}
	for i, pause := range want {
		if got := times[i+1].Sub(times[i]); got < pause || got > pause+11*time.Minute {
			t.Errorf("pause %d is %v, want %v", i+1, got, pause)
		}
	}
}

func TestLeader_AnInterruptedOrderGivesOneCertificate(t *testing.T) {
	for _, call := range []string{"connect", "register", "order", "validate", "download"} {
		for name, fail := range map[string]func(s *simulation, stop func()) error{
			"the leader stops": func(_ *simulation, stop func()) error { stop(); return context.Canceled },
			"the CA is down":   func(*simulation, func()) error { return errDown },
			"the store is down": func(s *simulation, _ func()) error {
				s.storeErr = errors.New("no leader")
				return nil
			},
		} {
			t.Run(call+"/"+name, func(t *testing.T) {
				s := newSimulation(t, "g")
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				down := false
				s.fault = func(c, _ string) error {
					if down = c == call || (down && name == "the CA is down"); down {
						return fail(s, stop)
					}
					return nil
				}
				s.claim("g", "x.test")
				for range 200 {
					s.now = s.now.Add(time.Second)
					if ctx.Err() == nil {
						s.leader.step(ctx)
						s.leader.jobs.Wait()
					}
				}
				if name == "the CA is down" {
					s.wantStatus("g", "x.test FAILING: the CA is unavailable")
					if n := s.manager.Status(s.group("g"))[0]; int(n.GetFailures()) > len(s.orders) || n.GetNextAttemptAt().AsTime().Sub(s.now) > time.Minute {
						t.Errorf("an outage counts: %v", n)
					}
				}
				s.fault, s.storeErr = failOn("", "", nil), nil
				s.restart()
				s.run(70*time.Second, time.Second)
				s.wantStatus("g", "x.test ISSUED")
				if s.issued != 1 || (len(s.orders) > 1 && call != "order") {
					t.Errorf("%d certificates of %d orders", s.issued, len(s.orders))
				}
			})
		}
	}
}

func TestLeader_AFailedDownloadOrdersNothingNew(t *testing.T) {
	s := newSimulation(t, "g")
	s.fault = failOn("download", "", &caError{reason: "serverInternal"})
	s.claim("g", "x.test")
	s.run(time.Minute, time.Second)
	s.wantStatus("g", "x.test FAILING: serverInternal")
	s.fault = failOn("", "", nil)
	s.run(2*time.Minute, time.Second)
	s.wantStatus("g", "x.test ISSUED")
	s.wantOrders(1)
}

func TestLeader_HonoursRetryAfter(t *testing.T) {
	s := newSimulation(t, "g")
	s.fault = failOn("order", "x.test", &caError{reason: "rateLimited", retryAt: s.now.Add(3 * time.Hour)})
	s.claim("g", "x.test", "y.test")
	s.settle()
	s.fault = failOn("", "", nil)
	if err := s.manager.Renew(t.Context(), "g", claim.Claim{Issuer: "ca", Name: "x.test"}); err == nil || !strings.Contains(err.Error(), "03:00:00Z") {
		t.Errorf("renew: %v", err)
	}
	s.run(179*time.Minute, time.Minute)
	s.wantStatus("g", "x.test FAILING: rateLimited, y.test ISSUED")
	s.run(3*time.Minute, time.Minute)
	s.wantStatus("g", "x.test ISSUED")
}

func TestLeader_FollowsTheRenewalWindow(t *testing.T) {
	for name, c := range map[string]struct {
		lifetime, start, end, earliest, latest time.Duration
	}{
		"no window":             {90 * day, 0, 0, 60 * day, 60 * day},
		"six days":              {6 * day, 0, 0, 3 * day, 3 * day},
		"a window":              {90 * day, 40 * day, 42 * day, 40 * day, 42 * day},
		"a late window":         {90 * day, 80 * day, 82 * day, 60 * day, 60 * day},
		"the whole of six days": {6 * day, 0, 6 * day, 57 * time.Hour, 3 * day},
	} {
		s := newSimulation(t, "g")
		s.lifetime = c.lifetime
		if c.end != 0 {
			s.suggest = func(leaf *x509.Certificate) window {
				return window{start: leaf.NotBefore.Add(c.start), end: leaf.NotBefore.Add(c.end)}
			}
		}
		s.claim("g", "x.test")
		s.settle()
		first, every := s.secret("g", "x.test"), c.lifetime/400
		s.run(c.latest+c.lifetime/100+2*every, every)
		if len(s.orders) != 2 {
			t.Fatalf("%s: %d orders", name, len(s.orders))
		}
		if after := s.orders[1].at.Sub(s.orders[0].at); after < c.earliest || after > c.latest+every || s.secret("g", "x.test").Key == first.Key {
			t.Errorf("%s: renewed after %v, or not delivered", name, after)
		}
	}
}

func TestLeader_AWindowInThePast(t *testing.T) {
	s := newSimulation(t, "g")
	s.claim("g", "x.test")
	s.settle()
	s.run(58*day, day)
	first := s.secret("g", "x.test")
	s.suggest = func(*x509.Certificate) window {
		return window{start: s.now.Add(-time.Hour), end: s.now.Add(-time.Minute)}
	}
	s.restart()
	s.settle()
	if s.secret("g", "x.test") == first {
		t.Error("a certificate that is about to be revoked is still served")
	}
	s.wantStatus("g", "x.test FAILING: the CA's new certificate is already due")
	s.run(10*time.Hour, time.Minute)
	s.wantOrders(1 + 5 + 2) // then every four hours
}

func TestLeader_AWindowThatIsAlwaysNearCausesNoLoop(t *testing.T) {
	s := newSimulation(t, "g")
	s.suggest = func(*x509.Certificate) window {
		return window{start: s.now.Add(time.Second), end: s.now.Add(5 * time.Second)}
	}
	s.claim("g", "x.test")
	s.run(10*time.Minute, time.Second)
	s.wantOrders(3)
}

func TestLeader_WindowsThatAlwaysMoveCauseNoLoop(t *testing.T) {
	s := newSimulation(t, "g")
	s.suggest = func(leaf *x509.Certificate) window {
		if s.now.After(leaf.NotBefore) {
			return window{start: leaf.NotBefore, end: s.now}
		}
		return window{askAt: s.now}
	}
	s.claim("g", "x.test")
	s.run(9*time.Hour, time.Minute)
	s.wantOrders(4)
}

func TestLeader_AnOutageOfSomeOrdersPausesNoOther(t *testing.T) {
	s := newSimulation(t, "g")
	s.fault = failOn("validate", "bad.test", errDown)
	s.claim("g", "bad.test")
	s.settle()
	s.claim("g", "bad.test", "x.test")
	s.settle()
	s.wantStatus("g", "bad.test FAILING: the CA is unavailable, x.test ISSUED")
}

func TestLookup_KeepsABetterCertificateThanTheRecords(t *testing.T) {
	own := testcert.New(t, 20*365*day, "", "x.test")
	for name, spoil := range map[string]func(*simulation){
		"of another CA":   func(s *simulation) { s.issuers["ca"].URL = "https://production.test/dir" },
		"about to expire": func(s *simulation) { s.run(89*day, day) },
	} {
		s := newSimulation(t, "g")
		s.claim("g", "x.test")
		s.settle()
		s.commit("g", "ssls: [{id: s, snis: [x.test], "+own.Fields("")+"}]")
		spoil(s)
		s.fault = failOn("validate", "", errCAA)
		s.claim("g", "x.test")
		s.settle()
		if s.secret("g", "x.test").Cert != own.Cert {
			t.Errorf("a certificate %s has replaced a valid one", name)
		}
	}
}

func TestLeader_AWrongClockHoldsNothingBack(t *testing.T) {
	s := newSimulation(t, "g")
	s.fault, s.now = failOn("validate", "", errCAA), s.now.AddDate(1, 0, 0)
	s.claim("g", "x.test")
	s.settle()
	s.fault, s.now = failOn("", "", nil), s.now.AddDate(-1, 0, 0)
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
}

func TestLeader_AnotherCAReplacesTheCertificates(t *testing.T) {
	s := newSimulation(t, "g")
	s.claim("g", "x.test")
	s.settle()
	staging := s.secret("g", "x.test")
	s.issuers["ca"].URL = "https://production.test/dir"
	s.run(time.Second, time.Second)
	s.wantStatus("g", "x.test PENDING")
	s.settle()
	s.wantOrders(2)
	if s.secret("g", "x.test").Cert == staging.Cert {
		t.Error("the other CA's certificate is still served")
	}
}

func TestLeader_AGroupThatLostItsPermissionKeepsItsCertificateOnly(t *testing.T) {
	s := newSimulation(t, "a", "b")
	s.claim("a", "x.test")
	s.claim("b", "x.test")
	s.settle()
	held := s.secret("b", "x.test")
	s.issuers["ca"].Serves = func(group string) bool { return group == "a" }
	s.wantStatus("b", "x.test FAILING: the servers have no issuer ca for this group")
	backup := s.State()
	s.run(63*day, day)
	s.state = backup.WithTrustOf(s.State(), nil, s.now)
	if s.secret("b", "x.test") != held || s.secret("a", "x.test") == held {
		t.Error("the renewal went to the wrong group, or a restore undid it")
	}
	s.settle()
	s.wantOrders(2)
}

func TestLeader_DroppedNamesCountUntilTheirRecordsExpire(t *testing.T) {
	s := newSimulation(t, "g", "other")
	s.issuers["ca"].MaxNames, s.fault = 2, failOn("validate", "typo.test", errCAA)
	s.claim("g", "x.test", "typo.test")
	s.settle()
	s.claim("g", "y.test") // as a rollback could
	s.claim("other", "z.test")
	if _, refusal := s.manager.CheckLimits(s.group("g"), []claim.Claim{{Issuer: "ca", Name: "y.test"}}); refusal == nil {
		t.Error("a third name is accepted")
	}
	if _, refusal := s.manager.CheckLimits(s.group("g"), []claim.Claim{{Issuer: "ca", Name: "x.test"}}); refusal != nil {
		t.Errorf("a name that counts already: %v", refusal)
	}
	s.run(6*day, time.Hour)
	s.wantStatus("g", "y.test FAILING: the issuer ca allows a group 2 names")
	s.wantStatus("other", "z.test ISSUED")
	s.run(2*day, time.Hour)
	s.wantStatus("g", "y.test ISSUED")
}

func TestLeader_OrdersOnlyForTheStableSide(t *testing.T) {
	s := newSimulation(t, "g")
	s.claim("g", "x.test")
	s.settle()
	s.commit("g", "ssls: [{id: s, acme: ca, snis: [x.test, y.test]}]", &musterv1.RolloutTransition{
		Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{}}},
	})
	s.run(62*day, day)
	s.wantStatus("g", "x.test ISSUED, y.test PENDING: it is ordered when the rollout has finished")
	s.wantOrders(2)
	for _, side := range []state.View{s.group("g").View(), s.group("g").Stable().View()} {
		if (claim.Claim{Issuer: "ca", Name: "x.test"}).Secret(side.Secret).Cert != s.orders[1].chain {
			t.Error("a side lacks the renewal")
		}
	}
}

func TestLeader_AWildcardAndItsApexTakeTurns(t *testing.T) {
	s := newSimulation(t, "g")
	s.issuers["ca"].DNSCommand = "update"
	s.claim("g", "x.test", "*.x.test", "a.test", "b.test", "c.test", "d.test")
	s.run(2*time.Second, time.Second) // the first step registers
	var names []string
	for _, o := range s.orders {
		names = append(names, o.name)
	}
	slices.Sort(names)
	if fmt.Sprint(names) != "[*.x.test a.test b.test c.test]" {
		t.Errorf("first orders: %v", names)
	}
	s.leader.slots = 100
	s.claim("g", "y.test", "*.y.test")
	s.run(time.Second, time.Second)
	s.wantOrders(5)
}

func TestRenew_OnceAnHour(t *testing.T) {
	s, c := newSimulation(t, "g"), claim.Claim{Issuer: "ca", Name: "x.test"}
	s.claim("g", c.Name)
	s.settle()
	for i, wantErr := range []bool{false, true, false} {
		before := s.secret("g", c.Name)
		err := s.manager.Renew(t.Context(), "g", c)
		s.wantStatus("g", map[bool]string{false: "x.test PENDING", true: "x.test ISSUED"}[wantErr])
		s.settle()
		if (err != nil) != wantErr || (s.secret("g", c.Name) == before) != wantErr {
			t.Errorf("request %d: %v", i, err)
		}
		s.run(30*time.Minute, time.Minute)
	}
	s.wantOrders(3)
}

func TestIssuersPause_EndsByRenewOrACorrection(t *testing.T) {
	c := claim.Claim{Issuer: "ca", Name: "x.test"}
	for how, end := range map[string]func(*simulation) error{
		"renew":   func(s *simulation) error { return s.manager.Renew(t.Context(), "g", c) },
		"ca_file": func(s *simulation) error { s.issuers["ca"].CAFile = "root.pem"; return nil },
	} {
		for _, call := range []string{"connect", "register", "order"} {
			for _, demanded := range []bool{false, true} {
				t.Run(fmt.Sprint(how, "/", call, "/", demanded), func(t *testing.T) {
					s, fault := newSimulation(t, "g"), *errDown
					want := "x.test ISSUED"
					if demanded {
						fault.retryAt, want = s.now.Add(time.Hour), "x.test FAILING: the CA is unavailable"
					}
					s.fault = failOn(call, "", &fault)
					s.claim("g", c.Name)
					s.settle()
					s.fault = failOn("", "", nil)
					s.settle()
					s.wantStatus("g", "x.test FAILING: the CA is unavailable")
					if err := end(s); strings.Contains(fmt.Sprint(err), "the CA has asked for a pause") != (demanded && how == "renew") {
						t.Errorf("got %v", err)
					}
					s.settle()
					s.wantStatus("g", want)
				})
			}
		}
	}
}

func TestRenew_TheStatusAwaitsTheNewAttempt(t *testing.T) {
	for call, fault := range map[string]error{"register": errDown, "validate": errCAA} {
		s := newSimulation(t, "g")
		s.fault = failOn(call, "", fault)
		s.claim("g", "x.test")
		s.settle()
		if err := s.manager.Renew(t.Context(), "g", claim.Claim{Issuer: "ca", Name: "x.test"}); err != nil {
			t.Fatal(err)
		}
		s.wantStatus("g", "x.test PENDING: "+claim.OrderDue)
		s.run(time.Second, time.Second)
		s.wantStatus("g", "x.test FAILING")
	}
}

func TestReset_ReplacesTheAccountOnlyOnceItIsDeactivated(t *testing.T) {
	s := newSimulation(t, "g")
	s.claim("g", "x.test")
	s.settle()
	before := s.secret("g", "x.test")
	for _, fault := range []error{errDown, nil} {
		s.fault = failOn("deactivate", "", fault)
		err := s.manager.Reset(t.Context(), "ca")
		s.settle()
		if after := s.secret("g", "x.test"); (err == nil) != (fault == nil) || (after.Thumbprint == before.Thumbprint) != (err != nil) || after.Cert != before.Cert {
			t.Errorf("with %v: %v, thumbprint %s after %s", fault, err, after.Thumbprint, before.Thumbprint)
		}
	}
}

func TestReset_TriesFailingNamesAgain(t *testing.T) {
	s := newSimulation(t, "g")
	s.fault = failOn("order", "", &caError{reason: "unauthorized: the account is deactivated"})
	s.claim("g", "x.test")
	s.run(3*time.Hour, time.Minute)
	s.fault = failOn("", "", nil)
	if err := s.manager.Reset(t.Context(), "ca"); err != nil {
		t.Fatal(err)
	}
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
}

func TestForget_LeavesNoRecord(t *testing.T) {
	s := newSimulation(t, "g")
	s.claim("g", "x.test", "y.test")
	s.settle()
	forget := func(dryRun bool) string {
		resp, err := s.manager.Forget(t.Context(), "ca", dryRun)
		s.settle()
		return fmt.Sprint(resp.GetForgotten(), resp.GetClaimed(), len(slices.Collect(s.State().ACMERecords())), err)
	}
	s.claim("g", "x.test")
	got := []string{forget(true), forget(false)}
	s.commit("g", "-ssl/s")
	got = append(got, forget(false))
	if want := "[1 1 3 <nil> 1 1 2 <nil> 1 0 0 <nil>]"; fmt.Sprint(got) != want {
		t.Errorf("forgotten, claimed and records:\ngot  %v\nwant %s", got, want)
	}
	if _, err := s.manager.Forget(t.Context(), "typo", false); err == nil {
		t.Error("an unknown issuer is accepted")
	}
}

func TestRecords_SurviveASnapshot(t *testing.T) {
	s := newSimulation(t, "g")
	s.claim("g", "x.test")
	s.settle()
	restored, err := state.Restore(s.State().Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	var a, b state.Digester
	if a.Of(restored) != b.Of(s.State()) {
		t.Error("the digests differ")
	}
	s.state = restored.WithTrustOf(state.New(), nil, s.now) // on new servers
	s.restart()
	s.settle()
	s.wantStatus("g", "x.test ISSUED")
	s.wantOrders(1)
}
