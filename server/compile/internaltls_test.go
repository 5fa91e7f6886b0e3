package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// httpsAfter commits each file in turn and returns the listener https after each.
func httpsAfter(t *testing.T, files ...string) [][]byte {
	t.Helper()
	s := newStore(t)
	var out [][]byte
	for _, text := range files {
		file, _ := resource.DecodeFile("case.yaml", []byte(text))
		view, _ := s.commit(file.Resources)
		_, delta, problems := compile.Full(view)
		at := slices.IndexFunc(delta.Upsert, func(r compile.Resource) bool {
			return r.Key == compile.Key{TypeURL: wire.ListenerType, Name: compile.ListenerHTTPS}
		})
		if len(problems) > 0 || at < 0 {
			t.Fatalf("no listener https: %v", problems)
		}
		out = append(out, delta.Upsert[at].Body)
	}
	return out
}

// chainsForEnvoy returns the filter chains that an Envoy gets for a listener, and its internal listener if it can have one.
func chainsForEnvoy(t *testing.T, base []byte, hasInternal bool) (chains []*listenerv3.FilterChain, internal []byte) {
	t.Helper()
	var body []byte
	var err error
	if hasInternal {
		body, internal, err = compile.SharedForEnvoy(base)
	} else {
		body, err = compile.HTTPSForEnvoy(base)
	}
	l := &listenerv3.Listener{}
	if err != nil || proto.Unmarshal(body, l) != nil {
		t.Fatalf("no listener: %v", err)
	}
	return l.GetFilterChains(), internal
}

func manySsls(n int) string {
	file := &strings.Builder{}
	file.WriteString("ssls:\n")
	for i := range n {
		fmt.Fprintf(file, "- {id: c%d, snis: [c%[1]d.example.com]}\n", i)
	}
	return file.String()
}

// Envoy drains a filter chain that changes in any way.
func TestHTTPSForEnvoy_NewCertificatesChangeNoChain(t *testing.T) {
	steps := httpsAfter(t,
		"settings: {trusted_proxies: {addresses: [10.0.0.0/8]}}\nssls: [{id: guarded, snis: [g.test], client: {ca: x}}]",
		"ssls: [{id: m, snis: [m.test]}]",
		"ssls: [{id: a, snis: [a.test]}]",
		`ssls: [{id: default, snis: ["*", d.test]}, {id: b, snis: [b.test], client: {ca: x}}]`,
	)
	for _, hasInternal := range []bool{true, false} {
		var before []*listenerv3.FilterChain
		var internalBefore []byte
		for i, base := range steps {
			chains, internal := chainsForEnvoy(t, base, hasInternal)
			for _, old := range before {
				if !slices.ContainsFunc(chains, func(c *listenerv3.FilterChain) bool { return proto.Equal(c, old) }) {
					t.Errorf("internal %v, step %d: the chain %q %v has changed", hasInternal, i, old.GetName(), old.GetFilterChainMatch())
				}
			}
			if slices.ContainsFunc(chains, func(c *listenerv3.FilterChain) bool { return c.GetFilters()[0].GetName() == wire.SharedFilters }) {
				t.Errorf("internal %v, step %d: a chain still refers to shared filters", hasInternal, i)
			}
			if (internal != nil) != hasInternal || (internalBefore != nil && !slices.Equal(internal, internalBefore)) {
				t.Errorf("internal %v, step %d: the internal listener has %d bytes, and had %d", hasInternal, i, len(internal), len(internalBefore))
			}
			before, internalBefore = chains, internal
		}
	}
}

func TestHTTPSForEnvoy_Size(t *testing.T) {
	steps := httpsAfter(t, manySsls(1000), manySsls(6000))
	if https, _, err := compile.SharedForEnvoy(steps[0]); err != nil || len(https) > 300_000 {
		t.Errorf("1,000 certificates take %d bytes: %v", len(https), err)
	}
	if chains, _ := chainsForEnvoy(t, steps[1], false); len(chains) != 1 || !strings.Contains(chains[0].GetFilters()[0].GetName(), "muster bootstrap envoy") {
		t.Errorf("an older bootstrap gets %d filter chains for 6,000 certificates", len(chains))
	}
}

// With a type URL that has no host, Envoy's /config_dump is only an error message.
func TestSharedForEnvoy_TypeURLsHaveAHost(t *testing.T) {
	chains, _ := chainsForEnvoy(t, httpsAfter(t, manySsls(2))[0], true)
	for _, c := range chains {
		for _, url := range []string{c.GetFilters()[0].GetTypedConfig().GetTypeUrl(), c.GetTransportSocket().GetTypedConfig().GetTypeUrl()} {
			if strings.Index(url, "/") < 1 {
				t.Errorf("the chain %q has the type URL %q", c.GetName(), url)
			}
		}
	}
}

func TestFull_ReservesTheInternalListenersName(t *testing.T) {
	file, _ := resource.DecodeFile("case.yaml", []byte(`xds_resources: [{id: x, resource: {"@type": `+wire.ListenerType+`, name: muster_tls}},
  {id: y, resource: {"@type": `+wire.ListenerType+`, name: muster_tls/8443}}]`))
	view, _ := newStore(t).commit(file.Resources)
	if _, _, problems := compile.Full(view); len(problems) != 2 {
		t.Errorf("got %v, want 2 problems", problems)
	}
}

func TestSharedForEnvoy_ForwardedConnectionsEndAfterAboutAnHour(t *testing.T) {
	chains, _ := chainsForEnvoy(t, httpsAfter(t, manySsls(2))[0], true)
	proxy := &tcpproxyv3.TcpProxy{}
	if err := chains[0].GetFilters()[0].GetTypedConfig().UnmarshalTo(proxy); err != nil {
		t.Fatal(err)
	}
	if idle := proxy.GetIdleTimeout().AsDuration(); idle <= time.Hour || idle > 70*time.Minute {
		t.Errorf("the idle timeout is %v", idle)
	}
}
