package acme

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// reachOnly makes validations fail until a group has x.test on its stable side, and its data planes have acknowledged that.
func (s *simulation) reachOnly(group string) {
	s.fault = func(call, _ string) error {
		if call == "validate" && (s.secret(group, "x.test").Thumbprint == "" || s.behind[group]) {
			return errCAA
		}
		return nil
	}
}

func TestWaves_AFurtherGroupEndsThePauseOnceItHasTheRoute(t *testing.T) {
	s := newSimulation(t, "a", "b", "c")
	s.reachOnly("c")
	for _, group := range []string{"a", "b"} {
		s.claim(group, "x.test")
		s.run(3*time.Minute, time.Second)
	}
	s.wantOrders(4)
	s.behind["c"] = true
	s.claim("c", "x.test")
	s.wantStatus("c", "x.test PENDING: "+claim.OrderDue)
	s.settle()
	s.restart()
	s.settle()
	s.wantOrders(4)
	s.wantStatus("c", "x.test PENDING: "+claim.OrderDue)
	s.behind["c"] = false
	s.settle()
	s.wantStatus("a", "x.test ISSUED")
	s.wantOrders(5)
}

func TestWaves_TheSixthAttemptWaitsForTheHour(t *testing.T) {
	s := newSimulation(t, "a", "b", "c", "d")
	s.reachOnly("d")
	for _, group := range []string{"a", "b", "c", "d"} {
		s.claim(group, "x.test")
		s.run(3*time.Minute, time.Second)
	}
	s.wantStatus("d", "x.test FAILING: caa")
	s.run(53*time.Minute, time.Minute)
	s.wantOrders(5)
	s.run(3*time.Minute, time.Minute)
	s.wantStatus("d", "x.test ISSUED")
}

func TestWaves_AnAttemptWaitsForTheOtherRolloutsOfAWave(t *testing.T) {
	s := newSimulation(t, "a", "b", "c")
	s.reachOnly("c")
	s.claim("a", "x.test")
	s.run(3*time.Minute, time.Second)
	s.commit("c", "ssls: [{id: s, acme: ca, snis: [x.test]}]", &musterv1.RolloutTransition{
		Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{}}},
	})
	s.claim("b", "x.test")
	s.run(time.Minute, time.Second)
	s.wantOrders(3)
	s.settle()
	s.wantOrders(4)
}

func TestWaves_ARequestDuringAnAttemptIsNotLost(t *testing.T) {
	for name, request := range map[string]func(*simulation) error{
		"renew": func(s *simulation) error {
			return s.manager.Renew(t.Context(), "a", claim.Claim{Issuer: "ca", Name: "x.test"})
		},
		"a further group": func(s *simulation) error {
			s.claim("b", "x.test")
			v := s.manager.newView(s.issuers)
			return s.manager.write(t.Context(), v.recordChanges(followGroups(nil, withClaims(), v), s.now)...)
		},
	} {
		for _, during := range []string{"connect", "validate"} {
			t.Run(name+"/"+during, func(t *testing.T) {
				s := newSimulation(t, "a", "b")
				s.fault = failOn("validate", "", errCAA)
				s.claim("a", "x.test")
				s.run(time.Minute, time.Second)
				s.fault = func(call, _ string) error {
					if call == during && len(s.orders) < 4 && s.State().ACMERecord("ca", "x.test").GetRequestedAt() == nil {
						if err := request(s); err != nil {
							t.Error(err)
						}
					}
					if call == "validate" && len(s.orders) < 4 {
						return errCAA
					}
					return nil
				}
				s.run(2*time.Minute, time.Second) // the third failure is followed by a pause of 15 minutes
				s.wantStatus("a", "x.test ISSUED")
			})
		}
	}
}

func TestWaves_AFurtherGroupEndsNoOtherPause(t *testing.T) {
	for name, prepare := range map[string]func(*simulation){
		"Retry-After": func(s *simulation) {
			s.fault = failOn("validate", "", &caError{reason: "rateLimited", retryAt: s.now.Add(time.Hour)})
		},
		"DNS-01": func(s *simulation) { s.fault, s.issuers["ca"].DNSCommand = failOn("validate", "", errCAA), "update" },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation(t, "a", "b")
			prepare(s)
			s.claim("a", "x.test")
			s.run(3*time.Minute, time.Second)
			before := len(s.orders)
			s.claim("b", "x.test")
			s.run(10*time.Minute, time.Second)
			s.wantOrders(before)
		})
	}
}

func TestRequests_NothingCausesSixFailuresInAnHour(t *testing.T) {
	const groups = 30
	var ids []string
	for i := range groups {
		ids = append(ids, fmt.Sprint("g", i))
	}
	for seed := range uint64(30) {
		s, random := newSimulation(t, ids...), rand.New(rand.NewPCG(seed, 0))
		var failures []time.Time
		passes := false
		s.fault = func(call, _ string) error {
			if call != "validate" || passes {
				return nil
			}
			failures = append(failures, s.now)
			return errCAA
		}
		for range 300 {
			group := ids[random.IntN(groups)]
			switch random.IntN(8) {
			case 0:
				s.claim(group, "x.test")
			case 1:
				s.commit(group, "ssls: [{id: s, acme: ca, snis: [x.test], status: 0}]")
			case 2, 3:
				_ = s.manager.Renew(t.Context(), group, claim.Claim{Issuer: "ca", Name: "x.test"}) // most are refused
			case 4:
				s.restart()
			case 5:
				passes = len(failures) > 0 && random.IntN(4) == 0
			}
			s.run(6*time.Second, 3*time.Second)
			s.now = s.now.Add(time.Duration(random.Int64N(int64(seed+1) * int64(10*time.Second))))
		}
		for i := hourlyFailures; i < len(failures); i++ {
			if span := failures[i].Sub(failures[i-hourlyFailures]); span < time.Hour {
				t.Errorf("seed %d: six failures in %v", seed, span)
			}
		}
		if len(failures) == 0 {
			t.Errorf("seed %d: nothing has failed", seed)
		}
	}
}

func TestLeader_ValidationsThatHangHoldBackNoOtherName(t *testing.T) {
	s := newSimulation(t, "g")
	s.issuers["ca"].DNSCommand = "update"
	s.claim("g", "first.test")
	s.settle()
	hanging, release := make(chan struct{}), make(chan struct{})
	s.fault = func(call, name string) error {
		if call != "validate" || !strings.HasPrefix(name, "closed") {
			return nil
		}
		hanging <- struct{}{}
		<-release
		return errCAA
	}
	defer s.leader.jobs.Wait()
	defer close(release)
	names := []string{"first.test"}
	step := func(started int) {
		s.now = s.now.Add(slotTime)
		s.claim("g", names...)
		s.leader.step(t.Context())
		for range started {
			<-hanging
		}
	}
	for round := range waitingPerSlot {
		for i := range jobsPerIssuer {
			names = append(names, fmt.Sprintf("closed%d-%d.test", round, i))
		}
		step(jobsPerIssuer)
		if round == 0 {
			<-s.leader.jobEnded // of first.test
			names = append(names, "x.test")
			step(0)
			<-s.leader.jobEnded
			if s.State().ACMERecord("ca", "x.test").GetChain() == "" {
				t.Error("the correct name has no certificate")
			}
		}
	}
	names = append(names, "y.test")
	step(0)
	s.leader.mu.Lock()
	defer s.leader.mu.Unlock()
	if running := len(s.leader.busy["ca"]); running != jobsPerIssuer*waitingPerSlot {
		t.Errorf("%d jobs run", running)
	}
}
