package limits_test

import (
	"encoding/json"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

func localLimit(name string, count int64) wire.Limit {
	return wire.Limit{
		Policy: wire.PolicyLocal, RejectedCode: http.StatusTooManyRequests,
		Counters: []wire.LimitCounter{{Name: name, By: []string{"http_caller"}, Count: count, Window: 600}},
	}
}

// with returns the plane with a new or changed limit.
func (p plane) with(id string, l wire.Limit) plane {
	p.t.Helper()
	config, err := json.Marshal(l)
	must(p.t, err)
	must(p.t, p.host.Configure("limit-count", id, config))
	p.step = p.host.Get("limit-count", id).(extension.Step)
	return p
}

func TestWindows_BeginWithTheFirstRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlane(t, "g", "limit-count", localLimit("r", 3))
		p.expect("ann", 1, http.StatusOK)
		time.Sleep(599 * time.Second)
		p.expect("ann", 2, http.StatusOK)
		p.expect("ann", 1, http.StatusTooManyRequests)
		p.expect("bob", 3, http.StatusOK)
		time.Sleep(time.Second)
		p.expect("ann", 3, http.StatusOK)
		p.expect("bob", 1, http.StatusTooManyRequests)
	})
}

func TestWindows_SurviveOtherChangesAndFloodsOnOtherLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := localLimit("r", 1)
		p := newPlane(t, "g", "limit-count", l)
		p.expect("ann", 1, http.StatusOK)
		l.RejectedCode = http.StatusPaymentRequired
		p = p.with("route/r", l)
		time.Sleep(2 * time.Minute) // the host closes the old configuration
		flooded := p.with("route/other", localLimit("other", 1))
		for i := range 70_000 {
			flooded.expect(strconv.Itoa(i), 1, http.StatusOK)
		}
		flooded.expect("0", 1, http.StatusOK) // it was evicted
		p.expect("ann", 1, http.StatusPaymentRequired)
		p.with("route/r", localLimit("r", 2)).expect("ann", 2, http.StatusOK)
	})
}
