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
	requests *prometheus.CounterVec
}

// Plugins returns the limits, in API7's order.
func Plugins(h *extension.Host) []extension.Plugin {
	all := &limits{host: h, leases: newLeases(h), ends: make(background, maxBackground), requests: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_limit_requests_total", Help: "Requests checked by shared limits, by result: passed, refused, or failed because Redis was unavailable.",
	}, []string{"plugin", "policy", "result"})}
	all.running.of = map[[16]byte]int64{}
	h.Metrics.MustRegister(all.requests)
	return []extension.Plugin{
		{Name: limitConn, New: all.reader(limitConn), Run: all.ends.run},
		{Name: limitCount, New: all.reader(limitCount), Run: all.leases.run},
		{Name: limitReq, New: all.reader(limitReq)},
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
		case wire.PolicyLocal: // of limit-conn: data planes keep the other local limits themselves
			l.store = runningStore{&all.running, l.Conn + int64(l.Burst)}
		case wire.PolicyGroup:
			l.store = all.leases.store(plugin, &l.Limit)
		case wire.PolicyRedis, wire.PolicyCluster, wire.PolicySentinel:
			direct := all.clients.store(all.host.Group, plugin, &l.Limit, all.ends)
			if l.store = direct; l.SyncInterval > 0 {
				l.store = newBatched(direct)
			}
		default:
			return nil, fmt.Errorf("this release has no policy %q; upgrade it", l.Policy)
		}
		return l, nil
	}
}

// consumerLimit names the limit of a consumer. As a step it applies that of the request's consumer.
type consumerLimit struct {
	all *limits
	id  string
}

// Request implements extension.Step.
func (c *consumerLimit) Request(ctx context.Context, r *extension.Request) *extension.Response {
	if own := c.all.ofConsumer(r); own != nil {
		if l, shared := c.all.host.Get(limitCount, own.id).(*limit); shared {
			return l.Request(ctx, r)
		}
	}
	return nil
}

// ofConsumer returns nil unless the request's consumer has a limit.
func (all *limits) ofConsumer(r *extension.Request) *consumerLimit {
	c, _ := all.host.Get(wire.ConsumerLimit, r.Consumer()).(*consumerLimit)
	return c
}
