package limits

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/wire"
)

const (
	limitConn  = "limit-conn"
	limitCount = "limit-count"
	limitReq   = "limit-req"
)

// limits is what the limits of one data plane have in common.
type limits struct {
	host     *extension.Host
	leases   *leases
	clients  redisClients
	ends     background
	running  running
	windows  windows
	requests *prometheus.CounterVec
}

// Plugins returns the limits, in API7's order.
func Plugins(h *extension.Host) []extension.Plugin {
	all := &limits{host: h, leases: newLeases(h), ends: make(background, maxBackground), requests: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_limit_requests_total", Help: "Requests checked by shared limits, by result: passed, refused, or failed because Redis was unavailable.",
	}, []string{"plugin", "policy", "result"})}
	all.running.of, all.windows.of = map[[16]byte]int64{}, map[counterID]*counter{}
	h.Metrics.MustRegister(all.requests)
	return []extension.Plugin{
		{Name: limitConn, New: all.reader(limitConn), Run: func(ctx context.Context) {
			all.ends.run(ctx)
			all.clients.names.Close()
		}},
		{Name: limitCount, New: all.reader(limitCount), Run: all.leases.run},
		{Name: limitReq, New: all.reader(limitReq)},
		{Name: wire.LimitWindows, Step: func(id string) extension.Step { return windowsStep{all, id} }},
		{Name: wire.ConsumerLimit, New: func(_ string, config []byte) (any, error) {
			c := &consumerLimit{all: all}
			return c, json.Unmarshal(config, &c.id)
		}},
	}
}

func (all *limits) reader(plugin string) func(string, []byte) (any, error) {
	return func(id string, config []byte) (any, error) {
		l := &limit{all: all, plugin: plugin, id: id}
		if err := pluginconfig.Decode(config, nil, &l.Limit); err != nil {
			return nil, err
		}
		switch l.Policy {
		case wire.PolicyLocal: // no limit-req has it here
			l.store = runningStore{&all.running, l.Conn + int64(l.Burst)}
			if plugin == limitCount {
				l.store = all.windows.store(l.Counters)
			}
		case wire.PolicyGroup:
			l.store = all.leases.store(plugin, &l.Limit)
		case wire.PolicyRedis, wire.PolicyCluster, wire.PolicySentinel:
			direct := all.clients.store(all.host, plugin, &l.Limit, all.ends)
			if l.store = direct; l.SyncInterval > 0 {
				l.store = newBatched(direct)
			}
		default:
			return nil, fmt.Errorf("this release has no policy %q; upgrade it", l.Policy)
		}
		for _, result := range []string{"passed", "refused", "failed"} {
			all.requests.WithLabelValues(plugin, l.Policy, result) // starts at 0, so that an alert sees the first increase
		}
		return l, nil
	}
}

// consumerLimit names the limit-count of a consumer. As a step it applies the limits of the request's consumer.
type consumerLimit struct {
	all *limits
	id  string
}

// Request implements extension.Step.
func (c *consumerLimit) Request(ctx context.Context, r *extension.Request) *extension.Response {
	for _, plugin := range [...]string{limitCount, limitReq} {
		if l, shared := c.all.host.Get(plugin, c.all.ownerOf(plugin, r)).(*limit); shared {
			if refusal := l.Request(ctx, r); refusal != nil {
				return refusal
			}
		}
	}
	if c.id == wire.CountedHeader {
		r.Header.Set(wire.CountedHeader, "1")
	}
	return nil
}

// ownerOf returns the id of the limit that the request's consumer has in place of the route's, or "".
func (all *limits) ownerOf(plugin string, r *extension.Request) string {
	if c, found := all.host.Get(wire.ConsumerLimit, r.Consumer()).(*consumerLimit); found && plugin == limitCount {
		return c.id
	}
	return r.Header.Get(wire.OwnLimitHeader + plugin)
}
