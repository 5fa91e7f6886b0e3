package gateway

import (
	"errors"
	"net/http"
	"net/netip"
	"strings"

	filterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	setmetadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_metadata/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

// setMetadataType notes that a request is to be counted.
var setMetadataType = filterType{
	config: (*setmetadatav3.Config)(nil),
	fields: `
envoy.extensions.filters.http.set_metadata.v3.Config: metadata
envoy.extensions.filters.http.set_metadata.v3.Metadata: metadata_namespace value
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		for _, one := range m.(*setmetadatav3.Config).GetMetadata() {
			if one.GetMetadataNamespace() != wire.CountedMetadata || !one.GetValue().GetFields()[wire.Counted].GetBoolValue() {
				return nil, errors.New("metadata: only that which has requests counted is supported")
			}
		}
		return countFilter{}, nil
	},
}

type countFilter struct{}

func (f countFilter) begin(any) activeFilter { return f }

func (countFilter) request(x *exchange) *reply {
	x.counted = true
	return nil
}

func (countFilter) response(*exchange, http.Header) {}

// setStateType is the filter that keeps the path before it is rewritten, and the headers of
// traces, which the gateway always does, and that which notes the client's address.
var setStateType = filterType{
	config: (*setstatev3.Config)(nil), perRoute: (*setstatev3.Config)(nil),
	fields: `
envoy.extensions.filters.http.set_filter_state.v3.Config: on_request_headers
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		for _, v := range m.(*setstatev3.Config).GetOnRequestHeaders() {
			if v.GetObjectKey() != wire.RequestedPath && !strings.HasPrefix(v.GetObjectKey(), wire.RequestedTrace) && !readsClaimedClient(v) {
				return nil, errors.New("on_request_headers: only the path for logs, the headers of traces and the client's address are supported")
			}
		}
		return pathFilter{}, nil
	},
	newOverride: func(m proto.Message) (any, error) {
		var f clientFilter
		for _, v := range m.(*setstatev3.Config).GetOnRequestHeaders() {
			if readsClaimedClient(v) {
				continue
			}
			said, err := newFormat(dataOf(v.GetFormatString().GetTextFormatSource()))
			switch key := v.GetObjectKey(); {
			case err != nil:
				return nil, err
			case key == wire.RealClient:
				f.said = append(f.said, said)
			case key != wire.RealClientText:
				return nil, errors.New("on_request_headers: only the client's address is supported")
			}
		}
		return f, nil
	},
}

// readsClaimedClient reports whether a value is wire.ClaimedClient, which the gateway computes where a format reads it.
func readsClaimedClient(v *filterstatev3.FilterStateValue) bool {
	return v.GetObjectKey() == wire.ClaimedClient && dataOf(v.GetFormatString().GetTextFormatSource()) == "%CEL("+wire.RouteAddressExpression+")%"
}

// clientFilter notes the last address that its formats give: that of the connection, or of a header.
type clientFilter struct{ said []format }

func (f clientFilter) request(x *exchange) *reply {
	for i := range f.said {
		if addr, err := netip.ParseAddr(f.said[i].eval(x, nil)); err == nil {
			x.real = addr
		}
	}
	return nil
}

func (clientFilter) response(*exchange, http.Header) {}

type pathFilter struct{}

func (f pathFilter) begin(override any) activeFilter {
	if client, ok := override.(clientFilter); ok {
		return client
	}
	return f
}

func (pathFilter) request(*exchange) *reply { return nil }

func (pathFilter) response(*exchange, http.Header) {}
