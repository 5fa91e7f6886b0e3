package nodewatch

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/registry"
)

const (
	first, second = "http://127.0.0.1:1", "http://127.0.0.1:2"
	one, two      = "10.0.0.1", "10.0.0.2"
)

func TestFollow_AfterEachKindOfResponse(t *testing.T) {
	for name, test := range map[string]struct {
		response     func(*site) response
		soon, always string
		failing      []string
	}{
		"a moved instance": {func(*site) response { return lists(two) }, two, two, nil},
		"no connection":    {func(s *site) response { return response{err: s.refused} }, one, one, []string{first + " consul: connection refused", second, "consul:a connection refused"}},
		"no response":      {func(*site) response { return response{hangs: true} }, one, one, []string{first, second, "consul:a"}},
		"a refused token":  {func(*site) response { return response{err: errors.New("403")} }, one, one, []string{"consul:a 403"}},
		"hidden instances": {func(*site) response { return response{filtered: true} }, one, "", []string{"consul:a the registry lists no instance; the last nodes stay"}},
		"none healthy":     {func(*site) response { return response{unhealthy: 1} }, "", "", []string{"consul:a the registry lists no healthy instance"}},
		"an invalid entry": {func(*site) response { return response{nodes: []string{two}, skipped: errors.New("skips")} }, two, two, []string{"consul:a skips"}},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				s.set(lists(one))
				w, _ := s.start()
				f := s.follow(w, "a", false)
				f.wantAfter(time.Second, one)
				s.set(test.response(s))
				f.wantAfter(waitInterval+time.Second/2, test.soon)
				f.wantAfter(emptyGrace-2*interval, test.soon)
				s.wantFailing(w, test.failing...)
				f.wantAfter(4*interval, test.always)
				f.wantAfter(time.Hour, test.always)
				s.set(lists(one, two))
				f.wantAfter(3*retryInterval+fetchTimeout, one+" "+two)
				s.wantFailing(w)
			})
		})
	}
}

func TestFollow_FailuresDoNotCountTowardsTheGraceOfAnEmptyList(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		f := s.follow(w, "a", false)
		f.wantAfter(time.Second, one)
		for _, want := range []string{one, one, ""} {
			s.set(response{filtered: true})
			f.wantAfter(2*time.Minute, want)
			s.set(response{err: s.refused})
			f.wantAfter(10*time.Minute, want)
		}
	})
}

func TestFollow_BeforeTheFirstResponse(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(response{hangs: true})
		w, _ := s.start()
		fresh, restarted := s.follow(w, "a", false), s.follow(w, "a", true)
		fresh.wantAfter(assignment.FirstWait-time.Millisecond, "warming")
		s.wantFailing(w)
		fresh.wantAfter(time.Millisecond, "")
		s.wantFailing(w, "consul:a the registry has not responded yet")
		restarted.wantAfter(time.Hour, "warming")
		s.wantFailing(w, first, second, "consul:a connection refused")
		s.set(response{})
		restarted.wantAfter(emptyGrace-time.Minute, "warming")
		restarted.wantAfter(2*time.Minute, "")
		s.follow(w, "unknown", false).wantAfter(time.Second/10, "")
	})
}

func TestFollow_OneOfTwoServers(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(response{hangs: true}, lists(one))
		w, _ := s.start()
		f := s.follow(w, "a", false)
		f.wantAfter(fetchTimeout+time.Second, one)
		s.follow(w, "b", false).wantAfter(time.Second/10, one) // without trying the first
		time.Sleep(time.Hour)
		s.set(response{hangs: true}, lists(two))
		f.wantAfter(waitInterval+time.Second/2, two)
		s.wantFailing(w, first)

		s.set(response{}, lists(one)) // it restarts empty
		f.wantAfter(time.Hour, one)
		s.wantFailing(w)
		s.set(lists(two), lists(one))
		f.wantAfter(interval+time.Second, two)
	})
}

func gaugesOf(s *site, w *Watcher) (values []float64) {
	metrics := prometheus.NewPedanticRegistry()
	metrics.MustRegister(w)
	families, err := metrics.Gather()
	if err != nil {
		s.Fatal(err)
	}
	for _, f := range families { // by name: age, queries, waiting
		values = append(values, f.GetMetric()[0].GetGauge().GetValue())
	}
	return values
}

func TestFollow_BoundsTheLoadOfManyServices(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		var all []*follower
		for i := range 600 {
			all = append(all, s.follow(w, strconv.Itoa(i/2), false))
		}
		time.Sleep(10 * time.Second)
		if got := gaugesOf(s, w); !slices.Equal(got[1:], []float64{300, registry.MaxWaiting}) {
			t.Errorf("gauges: %v", got)
		}
		s.locked(func() { s.requests = [2]int{} })
		time.Sleep(time.Minute)
		s.locked(func() {
			if most := 210*25 + 90 + 12; s.requests[0] > most || s.requests[1] > 0 || s.waiting != registry.MaxWaiting || s.most > registry.MaxPolls+1 { // and a probe
				t.Errorf("%v requests in a minute, want at most %d; %d wait, %d polls at a time", s.requests, most, s.waiting, s.most)
			}
		})
		s.set(lists(two))
		time.Sleep(interval + time.Second)
		for _, f := range all {
			f.wantAfter(0, two)
		}

		s.set(response{err: errors.New("403")})
		time.Sleep(20 * time.Second)
		s.follow(w, "new", false).wantAfter(interval, "")
		s.wantFailing(w, append(append([]string{"consul:new 403"}, slices.Repeat([]string{"consul:"}, maxServices-1)...), "others 293 more services fail")...)
		if age := gaugesOf(s, w)[0]; age < 20 {
			t.Errorf("the oldest list is %v s old", age)
		}
	})
}

func TestFollow_ServicesThatHangDelayNoOther(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		for i := range 40 {
			s.follow(w, fmt.Sprint("hangs", i), false)
		}
		time.Sleep(2 * time.Minute)
		s.follow(w, "a", false).wantAfter(assignment.FirstWait, one)
	})
}

func TestFailing_BlamesAServiceThatHangsSteadily(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		s.follow(w, "a", false).wantAfter(time.Second, one)
		s.follow(w, "hangs", false)
		time.Sleep(time.Minute)
		for range 200 {
			s.wantFailing(w, "consul:hangs")
			time.Sleep(time.Second)
		}
	})
}

func TestFollow_LeavesAServerThatHangsWhileQueriesWait(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		a, b := s.follow(w, "a", false), s.follow(w, "b", false)
		a.wantAfter(10*time.Second, one)
		s.locked(func() { s.responses = [2]response{{hangs: true}, lists(two)} }) // no request that waits returns
		a.wantAfter(retryInterval+fetchTimeout+time.Second, two)
		b.wantAfter(0, two)
		s.wantFailing(w, first)
	})
}

func TestFollow_AWaitingQueryAsksOnceASecond(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		f := s.follow(w, "a", false)
		for range 1000 { // Consul's index also changes for other reasons
			s.set(lists(one))
			time.Sleep(10 * time.Millisecond)
		}
		s.locked(func() {
			if s.requests[0] > 13 || f.calls != 1 || s.writes != 1 {
				t.Errorf("%v requests, %d assignments and %d writes in 10 s", s.requests, f.calls, s.writes)
			}
		})
	})
}

func TestFollow_ConsulRestartsBetweenTwoRequests(t *testing.T) {
	inSite(t, func(s *site) {
		s.locked(func() { s.index = 100 })
		s.set(lists(one))
		w, _ := s.start()
		f := s.follow(w, "a", false)
		f.wantAfter(waitInterval/2, one)
		s.locked(func() { s.index = 1 })
		s.set(lists(two))
		f.wantAfter(waitInterval+waitAfterPause, two)
	})
}

func TestWatcher_ProbesWithAServiceThatStillExists(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		s.follow(w, "lasting", false).wantAfter(2*waitAfterPause, one)
		removed := s.follow(w, "removed", false)
		removed.wantAfter(waitInterval/2, one)
		removed.remove()
		time.Sleep(retryInterval)
		s.locked(func() {
			if s.lastService != "lasting" {
				t.Errorf("the last request was for %s", s.lastService)
			}
		})
	})
}

func TestWatcher_RenamedServicesLeaveNothing(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		for i := range 1000 {
			f := s.follow(w, fmt.Sprint("a", i), false)
			f.wantAfter(time.Second/10, one)
			f.remove()
		}
		s.wantFailing(w)
		time.Sleep(waitTime + unusedGrace)
		s.locked(func() {
			if len(w.lists)+len(w.clusters)+s.polls+s.waiting+len(w.sources["consul"].waiting)+len(gaugesOf(s, w)) > 0 || s.file != nil {
				t.Errorf("%d lists, %d polls, %d wait, gauges %v, file %s", len(w.lists), s.polls, s.waiting, gaugesOf(s, w), s.file)
			}
		})
	})
}

// Consul holds a canceled request until its wait ends, and refuses a machine's connections beyond 200.
func TestWatcher_CountsCanceledRequestsThatWait(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		followAll := func(w *Watcher, prefix string, wantWaiting int) (all []*follower) {
			for i := range 100 {
				all = append(all, s.follow(w, fmt.Sprint(prefix, i), false))
			}
			time.Sleep(10 * time.Second)
			s.locked(func() {
				if s.waiting != wantWaiting {
					t.Errorf("%s: %d requests wait, want %d", prefix, s.waiting, wantWaiting)
				}
			})
			return all
		}
		w, stop := s.start()
		for _, f := range followAll(w, "first", registry.MaxWaiting) {
			f.remove()
		}
		followAll(w, "renamed", 0)
		time.Sleep(waitTime)
		followAll(w, "renamed", registry.MaxWaiting)
		stop()
		next, _ := s.start()
		followAll(next, "renamed", 0)
		time.Sleep(waitTime)
		followAll(next, "renamed", registry.MaxWaiting)
	})
}

func TestWatcher_KeepsNodesForARestart(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		s.locked(func() { s.writeErr = errors.New("the disk is full") })
		w, stop := s.start()
		f := s.follow(w, "a", false)
		f.wantAfter(time.Minute, one)
		s.locked(func() { s.writeErr = nil })
		time.Sleep(5 * time.Second)
		s.locked(func() {
			if !strings.Contains(string(s.file), one) {
				t.Errorf("after the disk has room: %s", s.file)
			}
		})

		f.stop() // Envoy is down
		s.set(response{hangs: true})
		time.Sleep(time.Hour)
		again := s.follow(w, "a", false)
		again.wantAfter(0, one)
		s.set(lists(two))
		again.wantAfter(fetchTimeout+time.Second, two)
		again.remove() // the host closes all configurations when it stops
		_ = f.cluster.Close()
		stop()

		s.set(response{hangs: true})
		next, _ := s.start()
		s.follow(next, "a", false).wantAfter(0, two)
		s.follow(next, "b", false).wantAfter(0, "warming")
	})
}

func TestWatcher_SuspendedLeavesTheFileAlone(t *testing.T) {
	inSite(t, func(s *site) {
		s.set(lists(one))
		w, _ := s.start()
		f := s.follow(w, "a", false)
		f.wantAfter(waitInterval+time.Second/10, one)
		wantOnDisk := func(when, node string) {
			s.locked(func() {
				if !strings.Contains(string(s.file), node) {
					t.Errorf("%s the file has %s, want %s", when, s.file, node)
				}
			})
		}
		resume := w.Suspend()
		wantOnDisk("at once", one)
		s.locked(func() {
			if s.waiting > 0 {
				t.Error("a request still waits")
			}
		})
		s.set(lists(two))
		f.wantAfter(time.Minute, two)
		wantOnDisk("while suspended", one)
		s.locked(func() {
			if s.waiting > 0 {
				t.Error("a request waits again")
			}
		})
		resume()
		time.Sleep(saveInterval)
		wantOnDisk("after resume", two)
	})
}

func TestWatcher_RemovesAFileThatNoClusterUses(t *testing.T) {
	inSite(t, func(s *site) {
		s.file = []byte(`{"format":1,"lists":[{"query":{"type":"consul","service":"a"},"nodes":[{"addr":"10.0.0.9","weight":1}]}]}`)
		s.start()
		for _, kept := range []bool{true, false} {
			time.Sleep(startGrace - time.Second)
			s.locked(func() {
				if (s.file != nil) != kept {
					t.Errorf("the file has %q, want it kept: %t", s.file, kept)
				}
			})
		}
	})
}

func TestOpen_IgnoresAFileThatItCannotRead(t *testing.T) {
	const rest = `,"lists":[{"query":{"type":"consul","service":"a"},"nodes":[{"addr":"10.0.0.9","weight":1}]}]}`
	for content, want := range map[string]string{`{"format":1` + rest: "10.0.0.9", `{"format":2` + rest: "warming", `{"format":1` + rest[:40]: "warming"} {
		inSite(t, func(s *site) {
			s.file = []byte(content)
			s.set(lists(one))
			w, _ := s.start()
			f := s.follow(w, "a", false)
			f.wantAfter(0, want)
			f.wantAfter(time.Second, one)
		})
	}
}

func TestOpen_RefusesWhatItCannotRun(t *testing.T) {
	inSite(t, func(s *site) {
		w, _ := s.start()
		for config, want := range map[string]string{
			`{"type":"nacos","service":"a"}`:                              "--registries-file",
			`{"type":"zookeeper","service":"a"}`:                          "upgrade it",
			`{"type":"consul","service":"../kv"}`:                         "slash",
			`{"_strict":true,"type":"consul","service":"a","tag":"blue"}`: "tag",
			`{"type":"consul","service":"a","newer":true}`:                "newer",
		} {
			if _, err := w.Open("c", []byte(config)); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", config, err, want)
			}
		}
	})
}
