package nodewatch

import (
	"errors"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
)

const (
	removed = "the registry lists no instance any more"
	kept    = "the registry lists no instance; the last nodes stay for 5 minutes"
	// settled is long enough for each query to have noticed a change, also one that waits.
	settled = waitTime + 2*interval
)

// withOneNode runs a test once the service a has the node one.
func withOneNode(t *testing.T, registryType string, test func(s *site, w *Watcher, f *follower)) {
	t.Helper()
	inSite(t, func(s *site) {
		s.registryType, s.index = registryType, 100
		s.set(lists(one))
		w, _ := s.start()
		f := s.follow(w, "a", false)
		f.wantAfter(10*time.Second, one)
		test(s, w, f)
	})
}

// awaitPoll returns just after the first server has responded to a request.
func (s *site) awaitPoll() {
	var before, now int
	s.locked(func() { before, now = s.requests[0], s.requests[0] })
	for now == before {
		time.Sleep(10 * time.Millisecond)
		s.locked(func() { now = s.requests[0] })
	}
	time.Sleep(100 * time.Millisecond)
}

func TestEmpty_AHealthyConsulIsBelievedAtOnce(t *testing.T) {
	withOneNode(t, discovery.Consul, func(s *site, w *Watcher, f *follower) {
		s.set(response{})
		f.wantAfter(time.Second/10, "")
		s.wantFailing(w, "consul:a "+removed)
		f.wantAfter(time.Hour, "")
		s.wantFailing(w, "consul:a "+removed)
		s.set(lists(two))
		f.wantAfter(interval+time.Second, two)
		s.wantFailing(w)
	})
}

func TestEmpty_OthersAreBelievedAfterThreePollsInARow(t *testing.T) {
	withOneNode(t, discovery.Eureka, func(s *site, w *Watcher, f *follower) {
		for range 2 {
			s.set(lists(one))
			s.awaitPoll()
			s.set(response{})
			s.awaitPoll()
			s.awaitPoll()
			f.wantAfter(0, one)
			s.wantFailing(w, "eureka:a the registry lists no instance; the last nodes stay until 3 polls")
		}
		s.awaitPoll()
		f.wantAfter(0, "")
		s.wantFailing(w, "eureka:a "+removed)
	})
}

func TestEmpty_ASignOfTroubleKeepsTheNodesForFiveMinutes(t *testing.T) {
	failsFirst := func(r func(*site) response) func(*site) {
		return func(s *site) {
			s.set(r(s))
			time.Sleep(settled)
			s.set(response{})
		}
	}
	emptyWith := func(change func(*site)) func(*site) {
		return func(s *site) {
			s.locked(func() { change(s) })
			s.set(response{})
		}
	}
	silently := func(index uint64) func(*site) {
		return func(s *site) { s.locked(func() { s.responses, s.index = [2]response{}, index }) }
	}
	down := func(s *site) response { return response{err: s.refused} }
	for name, c := range map[string]struct {
		registryType string
		trouble      func(*site)
		want         doubt
	}{
		"Consul restarts":               {discovery.Consul, failsFirst(down), doubtFailure},
		"Eureka restarts":               {discovery.Eureka, failsFirst(down), doubtFailure},
		"the token was refused":         {discovery.Consul, failsFirst(func(*site) response { return response{err: errors.New("403")} }), doubtFailure},
		"Consul is restored or wiped":   {discovery.Consul, silently(7), doubtIndex},
		"the token loses its rights":    {discovery.Consul, silently(101), doubtIndex},
		"and then the service changes":  {discovery.Consul, emptyWith(func(s *site) { s.blind = true }), doubtToken},
		"the check of the token fails":  {discovery.Consul, emptyWith(func(s *site) { s.tokenErr = s.refused }), doubtFailure},
		"Consul says that it filters":   {discovery.Consul, func(s *site) { s.set(response{filtered: true}) }, doubtFiltered},
		"a failover to an empty Consul": {discovery.Consul, func(s *site) { s.set(down(s), response{}) }, doubtFailure},
		"a failover to an empty Eureka": {discovery.Eureka, func(s *site) { s.set(down(s), response{}) }, doubtFailure},
		"the other server fails":        {discovery.Eureka, func(s *site) { s.set(response{}, down(s)) }, doubtFailure},
	} {
		t.Run(name, func(t *testing.T) {
			withOneNode(t, c.registryType, func(s *site, w *Watcher, f *follower) {
				c.trouble(s)
				f.wantAfter(settled, one)
				emptyWith(func(s *site) { s.index, s.blind, s.tokenErr = 1000, false, nil })(s) // the sign outlasts its cause
				f.wantAfter(emptyGrace-settled-2*interval, one)
				s.wantFailing(w, c.registryType+":a "+kept+", because "+string(c.want))
				f.wantAfter(settled+2*interval, "")

				s.set(lists(two)) // which ends the trouble
				f.wantAfter(settled, two)
				s.set(response{})
				f.wantAfter((emptyPolls+1)*interval, "")
			})
		})
	}
}

func TestEmpty_AFailureThatOnlyAnotherQueryMetIsASign(t *testing.T) {
	withOneNode(t, discovery.Eureka, func(s *site, w *Watcher, f *follower) {
		s.awaitPoll()
		source, other := w.sources[discovery.Eureka], discovery.Query{Type: discovery.Eureka, Service: "b"}
		for _, err := range []error{nil, s.refused, nil} {
			source.observe(0, other, err)
		}
		s.set(response{})
		f.wantAfter(time.Minute, one)
		s.wantFailing(w, "eureka:a "+kept+", because "+string(doubtFailure))
	})
}

func TestEmpty_IsBelievedOfTheSecondServerOnceThatHasListedNodes(t *testing.T) {
	withOneNode(t, discovery.Consul, func(s *site, _ *Watcher, f *follower) {
		s.set(response{err: s.refused}, lists(two))
		f.wantAfter(settled, two)
		s.set(response{err: s.refused}, response{})
		f.wantAfter(time.Second, "")
	})
}

func TestEmpty_IsNotBelievedWhileAnotherServerListsNodes(t *testing.T) {
	withOneNode(t, discovery.Consul, func(s *site, w *Watcher, f *follower) {
		s.set(response{}, lists(one))
		f.wantAfter(time.Hour, one)
		s.wantFailing(w)
	})
}

func TestEmpty_AfterARestartOfTheDataPlane(t *testing.T) {
	for name, c := range map[string]struct {
		beforeStop response
		want       string
	}{"the nodes on disk stay": {lists(one), one}, "removed nodes do not return": {response{}, ""}} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				s.set(lists(one))
				w, stop := s.start()
				s.follow(w, "a", false).wantAfter(10*time.Second, one)
				s.set(c.beforeStop)
				time.Sleep(time.Second)
				stop()
				s.set(response{})
				next, _ := s.start()
				f := s.follow(next, "a", false)
				f.wantAfter(0, c.want)
				f.wantAfter(emptyGrace-interval, c.want)
				if c.want != "" {
					s.wantFailing(next, "consul:a "+kept+", because "+string(doubtStart))
				}
				f.wantAfter(3*interval, "")
			})
		})
	}
}

func TestEmpty_AThousandServicesCheckTheTokenOnceEach(t *testing.T) {
	withOneNode(t, discovery.Consul, func(s *site, w *Watcher, f *follower) {
		all := []*follower{f}
		for i := range 999 {
			all = append(all, s.follow(w, strconv.Itoa(i), false))
		}
		time.Sleep(10 * time.Second)
		s.set(response{})
		time.Sleep(2 * interval)
		for _, f := range all {
			f.wantAfter(0, "")
		}
		time.Sleep(time.Minute)
		s.locked(func() {
			if s.tokenChecks != len(all) || s.most > registry.MaxPolls+1 { // and a probe
				t.Errorf("%d checks, and %d polls at a time", s.tokenChecks, s.most)
			}
		})
	})
}

// leaderless is a server that last heard from a leader some time ago, and then had the nodes.
func leaderless(age time.Duration, nodes ...string) response {
	stale := &registry.StaleError{Age: age}
	for _, n := range nodes {
		stale.Nodes = append(stale.Nodes, discovery.Node{Addr: netip.MustParseAddr(n), Weight: 1})
	}
	return response{err: stale}
}

func TestLeaderless_IsLeftForAnotherServer(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		f := s.follow(w, "a", false)
		f.wantAfter(10*time.Second, one)
		s.locked(func() { s.responses = [2]response{leaderless(time.Minute, one), lists(two)} }) // no request that waits returns
		f.wantAfter(retryInterval+time.Second, two)
		s.wantFailing(w, first+" consul: the server has no leader")

		s.set(leaderless(time.Hour, one), response{err: s.refused})
		f.wantAfter(time.Minute, two) // and not the older list
		s.wantFailing(w, first, second, "consul:a the server has no leader")
	})
}

func TestLeaderless_ServesOnlyWhoHasNothingNewer(t *testing.T) {
	const onDisk = `{"format":1,"lists":[{"query":{"type":"consul","service":"a"},"confirmed":"1999-12-31T23:00:00Z","nodes":[{"addr":"10.0.0.9","weight":1}]}]}`
	for name, c := range map[string]struct {
		file    string // an hour older than the fake clock
		servers [2]response
		want    string
	}{
		"no nodes":                {"", [2]response{leaderless(time.Minute, one), leaderless(time.Hour, two)}, one},
		"the second is newer":     {"", [2]response{leaderless(time.Hour, one), leaderless(time.Minute, two)}, two},
		"the second has nothing":  {"", [2]response{leaderless(time.Hour, one), leaderless(time.Minute)}, one},
		"older nodes on disk":     {onDisk, [2]response{leaderless(time.Minute, one), {hangs: true}}, one},
		"newer nodes on disk":     {onDisk, [2]response{leaderless(2*time.Hour, one), {hangs: true}}, "10.0.0.9"},
		"an empty list is newer":  {onDisk, [2]response{leaderless(time.Minute), leaderless(time.Minute)}, "10.0.0.9"},
		"the second has a leader": {"", [2]response{leaderless(time.Minute, one), {}}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				if c.file != "" {
					s.file = []byte(c.file)
				}
				s.set(c.servers[:]...)
				w, _ := s.start()
				s.follow(w, "a", false).wantAfter(10*time.Minute, c.want)
			})
		})
	}
}
