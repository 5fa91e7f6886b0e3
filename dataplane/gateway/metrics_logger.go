package gateway

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"

	"github.com/musterhq/muster/wire"
)

// newStatsLog compiles a stats logger.
func (g *Gateway) newStatsLog(m *statsv3.Config) (func(x *exchange), error) {
	var all []func(x *exchange)
	add := func(stat *statsv3.Config_Stat, value logNumber, histogram bool) error {
		labels, values := make([]string, len(stat.GetTags())), make([]format, len(stat.GetTags()))
		var formats string
		for i, tag := range stat.GetTags() {
			var err error
			if values[i], err = newFormat(tag.GetValueFormat()); err != nil {
				return err
			}
			labels[i] = tag.GetName()
			formats += tag.GetValueFormat() + "\n"
		}
		//lint:ignore SA1019 older Envoys know nothing else
		to, err := g.metrics.get("envoy_"+m.GetStatPrefix()+"_"+stat.GetName(), labels, formats, histogram)
		if err != nil {
			return err
		}
		all = append(all, func(x *exchange) {
			n, ok := value(x)
			if !ok {
				return
			}
			texts := make([]string, len(values))
			for i := range values {
				texts[i] = strings.ToValidUTF8(values[i].eval(x, x.w.Header()), "?")
			}
			g.metrics.count(to, texts, float64(n), x.table, g.now())
		})
		return nil
	}
	for _, c := range m.GetCounters() {
		value := func(*exchange) (int64, bool) { return int64(c.GetValueFixed().GetValue()), true }
		if c.GetValueFixed() == nil {
			if value = logNumbers[c.GetValueFormat()]; value == nil {
				return nil, fmt.Errorf("value_format %q is not supported", c.GetValueFormat())
			}
		}
		if err := add(c.GetStat(), value, false); err != nil {
			return nil, err
		}
	}
	for _, h := range m.GetHistograms() {
		value := logNumbers[h.GetValueFormat()]
		if value == nil || h.GetUnit() != statsv3.Config_Histogram_Milliseconds {
			return nil, fmt.Errorf("a histogram of %q in %s is not supported", h.GetValueFormat(), h.GetUnit())
		}
		if err := add(h.GetStat(), value, true); err != nil {
			return nil, err
		}
	}
	return func(x *exchange) {
		for _, count := range all {
			count(x)
		}
	}, nil
}

// loggedExpression is wire.LoggedExpression.
var loggedExpression = regexp.MustCompile("^" + strings.Replace(regexp.QuoteMeta(wire.LoggedExpression), "%s", "([0-9a-z]+)", 1) + "$")

// newLogFilter supports the filters of the compiler: whether a request is counted or has loggers, whether a node
// answered, and whether the route names the logger.
func newLogFilter(m *accesslogv3.AccessLogFilter) (func(x *exchange) bool, error) {
	switch f := m.GetFilterSpecifier().(type) {
	case nil:
		return func(*exchange) bool { return true }, nil
	case *accesslogv3.AccessLogFilter_MetadataFilter:
		if f.MetadataFilter.GetMatcher().GetFilter() == wire.LogMetadata {
			return func(x *exchange) bool { return x.logged != nil }, nil
		}
		if f.MetadataFilter.GetMatcher().GetFilter() == wire.CountedMetadata && f.MetadataFilter.GetMatchIfKeyNotFound() != nil {
			return func(x *exchange) bool { return x.counted }, nil
		}
	case *accesslogv3.AccessLogFilter_ExtensionFilter:
		cel := &celv3.ExpressionFilter{}
		if err := f.ExtensionFilter.GetTypedConfig().UnmarshalTo(cel); err != nil {
			return nil, err
		}
		if cel.GetExpression() == wire.AnsweredExpression {
			return func(x *exchange) bool { return x.reason == answeredByNode }, nil
		}
		if mark := loggedExpression.FindStringSubmatch(cel.GetExpression()); mark != nil {
			return func(x *exchange) bool {
				return x.route != nil && x.route.metadata[wire.LogMetadata].GetFields()[mark[1]] != nil
			}, nil
		}
	case *accesslogv3.AccessLogFilter_AndFilter:
		var all []func(x *exchange) bool
		for _, one := range f.AndFilter.GetFilters() {
			filter, err := newLogFilter(one)
			if err != nil {
				return nil, err
			}
			all = append(all, filter)
		}
		return func(x *exchange) bool {
			return !slices.ContainsFunc(all, func(f func(*exchange) bool) bool { return !f(x) })
		}, nil
	}
	return nil, errors.New("this filter is not supported")
}
