package snapshot

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// compactHTTPS returns the listener https in the compiler's compact form.
func compactHTTPS(t *testing.T, ssls ...string) Upsert {
	t.Helper()
	l := &listenerv3.Listener{Name: compile.ListenerHTTPS, Metadata: &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{"muster.compact": {}}}}
	filter := "http"
	for _, id := range ssls {
		context, err := anypb.New(&tlsv3.DownstreamTlsContext{CommonTlsContext: &tlsv3.CommonTlsContext{
			TlsCertificateSdsSecretConfigs: []*tlsv3.SdsSecretConfig{{Name: "ssl/" + id}},
		}})
		if err != nil {
			t.Fatal(err)
		}
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{
			FilterChainMatch: &listenerv3.FilterChainMatch{ServerNames: []string{id}},
			Filters:          []*listenerv3.Filter{{Name: filter}},
			TransportSocket:  &corev3.TransportSocket{ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: context}},
		})
		filter = wire.SharedFilters
	}
	body, err := proto.Marshal(l)
	if err != nil {
		t.Fatal(err)
	}
	return put(wire.ListenerType, compile.ListenerHTTPS, string(body))
}

func TestSet_InternalListenerFollowsHTTPS(t *testing.T) {
	const listeners = wire.ListenerType
	current, older := View{Envoy: true, InternalTLS: true}, View{Envoy: true}
	s := Empty("g", 1)
	for i, step := range []struct {
		name           string
		upsert         []Upsert
		remove         []compile.Key
		current, older string // the changes that each view gets
		count          int    // of listeners in the current view
	}{
		{name: "no certificate", upsert: []Upsert{put(listeners, "http", "1")}, current: "+http", older: "+http", count: 1},
		{name: "certificates", upsert: []Upsert{compactHTTPS(t, "a", "b")}, current: "+https +muster_tls", older: "+https", count: 3},
		{name: "one more", upsert: []Upsert{compactHTTPS(t, "a", "b", "c")}, current: "+https", older: "+https", count: 3},
		{name: "another listener", upsert: []Upsert{put(listeners, "http", "2")}, current: "+http", older: "+http", count: 3},
		{name: "a listener that is not compact", upsert: []Upsert{put(listeners, "https", "full")}, current: "+https -muster_tls", older: "+https", count: 2},
		{name: "a raw listener takes the name", upsert: []Upsert{put(listeners, wire.InternalTLS, "raw")}, current: "+muster_tls", older: "+muster_tls", count: 3},
		{name: "compact again", upsert: []Upsert{compactHTTPS(t, "a")}, remove: []compile.Key{key(listeners, wire.InternalTLS)}, current: "+https +muster_tls", older: "+https -muster_tls", count: 3},
		{name: "the last certificate goes", remove: []compile.Key{key(listeners, "https")}, current: "+http -https -muster_tls", older: "+http -https", count: 1},
	} {
		before := s
		s = s.Apply(wire.NewVersion(1, uint64(i+1)), step.upsert, step.remove)
		for view, want := range map[View]string{current: step.current, older: step.older} {
			if got := changes(s.Set(listeners, view).Changes(before.Set(listeners, view))); got != want {
				t.Errorf("%s, internal listener %t: got %q, want %q", step.name, view.InternalTLS, got, want)
			}
		}
		set := s.Set(listeners, current)
		if set.Len() != step.count || set != s.Set(listeners, current) {
			t.Errorf("%s: %d listeners, want %d in a set that is derived once", step.name, set.Len(), step.count)
		}
	}
}

func TestSet_OnlyEnvoysGetAnotherHTTPS(t *testing.T) {
	compact := compactHTTPS(t, "a", "b")
	s := Empty("g", 1).Apply(wire.NewVersion(1, 1), []Upsert{compact}, nil)
	for view, want := range map[View]bool{{}: true, {Envoy: true}: false, {Envoy: true, InternalTLS: true}: false} {
		r, _ := s.Set(wire.ListenerType, view).Get(compile.ListenerHTTPS)
		if got := string(r.Body) == string(compact.Body); got != want {
			t.Errorf("%+v: compact = %t", view, got)
		}
	}
}
