package gateway

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"sync/atomic"

	connectionlimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/connection_limit/v3"
	networkrbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	"google.golang.org/protobuf/types/known/anypb"
)

// streamFilter stands before the TCP proxy, and keeps connections out by their address or number.
type streamFilter struct {
	rules *rbacRules // nil admits all
	most  int64
	open  atomic.Int64
}

var errNoStreamFilter = errors.New("is not supported")

func newStreamFilter(config *anypb.Any) (*streamFilter, error) {
	rbac, limit := &networkrbacv3.RBAC{}, &connectionlimitv3.ConnectionLimit{}
	switch {
	case config.UnmarshalTo(rbac) == nil:
		rules, err := newRBACRules(rbac.GetRules())
		return &streamFilter{rules: rules, most: math.MaxInt64}, err
	case config.UnmarshalTo(limit) == nil:
		return &streamFilter{most: int64(limit.GetMaxConnections().GetValue())}, nil
	}
	return nil, fmt.Errorf("%s %w", config.MessageName(), errNoStreamFilter)
}

func (f *streamFilter) allows(from netip.Addr) bool {
	return f.rules == nil || (f.rules.matched(&exchange{client: from}) != nil) == f.rules.allow
}

// enter reports whether a connection may pass, and then counts it as open.
func (f *streamFilter) enter(from netip.Addr) bool {
	if !f.allows(from) {
		return false
	}
	if f.open.Add(1) > f.most {
		f.open.Add(-1)
		return false
	}
	return true
}

// filtersIn returns the filters of a chain. One that the table lacks is nil.
func (c *streamChain) filtersIn(t *table) []*streamFilter {
	all := slices.Clip(c.filters)
	for _, name := range c.discovered {
		var f *streamFilter
		if config, ok := t.extensions.Get([]byte(name)); ok {
			f = config.stream
		}
		all = append(all, f)
	}
	return all
}
