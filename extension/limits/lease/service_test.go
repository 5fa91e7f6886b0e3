package lease

import (
	"context"
	"errors"
	"flag"
	"log/slog"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

var large = flag.Bool("large", false, "simulate thousands of data planes, too")

func TestService_CountsGroupsApartAndForgetsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		leader := NewService(nil, func() bool { return true }, log)
		relay := NewService(func(_ context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
			return leader.Lease(req.GetGroup(), req)
		}, func() bool { return false }, log)
		go leader.Run(t.Context())
		go relay.Run(t.Context())
		planes, stop := context.WithCancel(t.Context())
		plane := func(at *Service, group string) *Group {
			g := NewGroup(func(_ context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
				return at.Lease(group, req)
			}, log)
			go g.Run(planes, func() bool { return true })
			return g
		}
		first, second, stranger, one := plane(relay, "a"), plane(leader, "a"), plane(relay, "b"), window(1, time.Minute)
		if !first.Take(one, false).Passed {
			t.Error("the first request was refused")
		}
		time.Sleep(5 * time.Second)
		if got := second.Take(one, false); got != (Verdict{Reset: 55 * time.Second}) {
			t.Errorf("another data plane of the group: %+v", got)
		}
		if !stranger.Take(one, false).Passed {
			t.Error("another group's request was refused")
		}
		stop()
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if n := len(leader.groups) + len(relay.groups); n > 0 {
			t.Errorf("%d groups are left", n)
		}
	})
}

func TestAnswer_TellsManyChildrenOfTheBusiestKeysOnly(t *testing.T) {
	l := newLedger(1, false)
	l.root = true
	for i := range uint64(1000) {
		c := &counter{Budget: Budget{ID: i, Size: 1}}
		usage := []*musterv1.CounterUsage{{Counter: c.message(), Passed: 1, Demand: float32(1000 - i)}}
		if _, err := l.answer(time.Hour, &musterv1.LeaseRequest{Instance: i, Usage: usage}); err != nil {
			t.Fatal(err)
		}
	}
	resp, _ := l.answer(time.Hour, &musterv1.LeaseRequest{Node: "new"})
	busiest := func(m *musterv1.CounterLease) bool { return m.GetCounter().GetId() == 0 }
	if told := resp.GetScarce(); len(told) != minScarce || !slices.ContainsFunc(told, busiest) {
		t.Errorf("told of %v", told)
	}
}

func TestAnswer_RefusesBadReportsWhole(t *testing.T) {
	for name, spoil := range map[string]func(*musterv1.CounterUsage){
		"no counter":      func(u *musterv1.CounterUsage) { u.Counter = nil },
		"no refill":       func(u *musterv1.CounterUsage) { u.Counter.Refill = 0 },
		"negative period": func(u *musterv1.CounterUsage) { u.Counter.Period = -1 },
		"negative use":    func(u *musterv1.CounterUsage) { u.Passed = -1 },
		"not a number":    func(u *musterv1.CounterUsage) { u.Demand = float32(math.NaN()) },
	} {
		l, c := newLedger(1, false), &counter{Budget: thousand}
		l.root = true
		req := &musterv1.LeaseRequest{Usage: []*musterv1.CounterUsage{{Counter: c.message()}, {Counter: c.message()}}}
		spoil(req.Usage[1])
		if _, err := l.answer(time.Hour, req); !errors.Is(err, ErrInvalid) || l.counters.Len() > 0 {
			t.Errorf("%s: error %v, %d counters", name, err, l.counters.Len())
		}
	}
}
