package gateway

import (
	"testing"
	"time"
)

func TestCountConnection(t *testing.T) {
	now := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		failure error
		sent    bool
		waited  time.Duration
		failing bool
	}{
		"refused":                          {errConnect, false, 0, true},
		"the connect timeout":              {errTimeout, false, time.Second, true},
		"the client left at once":          {errClient, false, time.Millisecond, false},
		"the client gave up on connecting": {errClient, false, 5 * time.Second, true},
		"the node does not respond":        {errOverall, true, time.Minute, false},
		"the gateway has no descriptor":    {errOverloaded, false, 0, false},
	} {
		x, o := &exchange{gw: &Gateway{now: func() time.Time { return now }}}, &outcome{host: &host{}, failure: c.failure}
		x.tried = now.Add(-c.waited)
		o.sent.Store(c.sent)
		x.countConnection(o)
		if seen := o.host.observeConnections(now); seen.Failing(now) != c.failing {
			t.Errorf("%s: failing is %t", name, !c.failing)
		}
	}
}
