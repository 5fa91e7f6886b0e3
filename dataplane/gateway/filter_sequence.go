package gateway

import (
	"fmt"
	"net/http"
	"slices"

	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
)

// filterSequence is a composite's chain of filters.
type filterSequence []httpFilter

func (g *Gateway) newFilterSequence(m *compositev3.FilterChainConfiguration, previous httpFilter) (httpFilter, error) {
	var all filterSequence
	for _, config := range m.GetTypedConfig() {
		f, err := g.newFilter(config.GetTypedConfig(), previous)
		if err != nil {
			return nil, fmt.Errorf("filter %q: %w", config.GetName(), err)
		}
		all = append(all, f)
	}
	return all, nil
}

func (s filterSequence) begin(override any) activeFilter {
	var all activeSequence
	for _, f := range s {
		if a := f.begin(override); a != nil {
			all = append(all, a)
		}
	}
	return all
}

type activeSequence []activeFilter

func (s activeSequence) request(x *exchange) *reply {
	for _, f := range s {
		if r := f.request(x); r != nil {
			return r
		}
	}
	return nil
}

func (s activeSequence) response(x *exchange, h http.Header) {
	for _, f := range slices.Backward(s) {
		f.response(x, h)
	}
}
