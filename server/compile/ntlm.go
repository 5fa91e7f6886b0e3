package compile

import (
	"bytes"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	earlyheadersv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

const strictPathFormat = "%CEL(" + wire.StrictPathExpression + ")%"

// RefusingNTLM returns an Envoy's listener with wire.PooledPathExpression, which the previous release's gateway does not
// know. Listeners without wire.StrictPathExpression are returned unchanged.
func RefusingNTLM(body []byte) []byte {
	l := &listenerv3.Listener{}
	if !bytes.Contains(body, []byte(strictPathFormat)) || proto.Unmarshal(body, l) != nil {
		return body
	}
	for _, chain := range l.GetFilterChains() {
		filters, err := editFilter(chain.GetFilters(), &hcmv3.HttpConnectionManager{}, refuseNTLM)
		if err != nil {
			return body // a raw resource, for the data plane to judge
		}
		chain.Filters = filters
	}
	return marshal(l)
}

func refuseNTLM(m *hcmv3.HttpConnectionManager) error {
	return editEarly(m, func(early *earlyheadersv3.HeaderMutation) {
		for _, mutation := range early.GetMutations() {
			if header := mutation.GetAppend().GetHeader(); header.GetValue() == strictPathFormat {
				header.Value = "%CEL(" + wire.PooledPathExpression + ")%"
			}
		}
	})
}
