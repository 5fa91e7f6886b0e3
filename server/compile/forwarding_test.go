package compile_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// growingSsls adds ssls of each kind to the listener https and to another.
var growingSsls = []string{
	`{settings: {trusted_proxies: {addresses: [10.0.0.0/8]}}, listeners: [{id: l, port: 8443, protocol: https}], ssls: [{id: m, snis: [m.test], client: {ca: x}}]}`,
	`ssls: [{id: c, snis: [c.test], client: {ca: y}}]`,
	`ssls: [{id: open, snis: [open.test]}]`,
	`ssls: [{id: default, snis: ["*", d.test]}, {id: a, snis: ["*.a.test"], client: {ca: x}}]`,
}

// tlsListenersAfter commits each file in turn, and returns the listeners with TLS after each, by name.
func tlsListenersAfter(t *testing.T, files []string) (steps []map[string][]byte) {
	t.Helper()
	s := newStore(t)
	for _, text := range files {
		file, _ := resource.DecodeFile("case.yaml", []byte(text))
		view, _ := s.commit(file.Resources)
		_, delta, problems := compile.Full(view)
		listeners := map[string][]byte{}
		for _, r := range delta.Upsert {
			if r.TypeURL == wire.ListenerType && r.Name != compile.ListenerHTTP {
				listeners[r.Name] = r.Body
			}
		}
		if len(problems) > 0 || len(listeners) != 2 {
			t.Fatalf("listeners %v: %v", slices.Collect(maps.Keys(listeners)), problems)
		}
		steps = append(steps, listeners)
	}
	return steps
}

// encodedChains returns the filter chains of a listener.
func encodedChains(t *testing.T, body []byte) []string {
	t.Helper()
	l := &listenerv3.Listener{}
	if err := proto.Unmarshal(body, l); err != nil {
		t.Fatal(err)
	}
	var chains []string
	for _, c := range l.GetFilterChains() {
		encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(c)
		chains = append(chains, string(encoded))
	}
	return chains
}

func TestHTTPSForEnvoy_EverySslHasItsManager(t *testing.T) {
	for step, listeners := range tlsListenersAfter(t, growingSsls) {
		for name, body := range listeners {
			chains, _ := chainsForEnvoy(t, body, false)
			for _, c := range chains {
				if filters := c.GetFilters(); filters[len(filters)-1].GetName() != "http" {
					t.Errorf("step %d, %s: the chain %q has no manager", step, name, c.GetName())
				}
			}
		}
	}
}

func TestSharedForEnvoy_NewCertificatesChangeNoChain(t *testing.T) {
	steps := tlsListenersAfter(t, growingSsls)
	for name := range steps[0] {
		var chainsBefore []string
		var internalBefore []byte
		for step, listeners := range steps {
			outer, internal, err := compile.SharedForEnvoy(listeners[name])
			if err != nil {
				t.Fatal(err)
			}
			chains := encodedChains(t, outer)
			if slices.ContainsFunc(chainsBefore, func(c string) bool { return !slices.Contains(chains, c) }) {
				t.Errorf("%s, step %d: a chain has changed", name, step)
			}
			if (internal != nil) != (step > 0 || name == compile.ListenerHTTPS) || (internalBefore != nil && !slices.Equal(internal, internalBefore)) {
				t.Errorf("%s, step %d: the internal listener has %d bytes, and had %d", name, step, len(internal), len(internalBefore))
			}
			chainsBefore, internalBefore = chains, internal
		}
	}
}

// No connection manager has such a connection yet, whose idle timeout would end it.
func TestSharedForEnvoy_HandshakesWithAClientCAHaveATimeout(t *testing.T) {
	outer, _, err := compile.SharedForEnvoy(tlsListenersAfter(t, growingSsls[:2])[1][compile.ListenerHTTPS])
	l := &listenerv3.Listener{}
	if err := errors.Join(err, proto.Unmarshal(outer, l)); err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(l.GetFilterChains(), func(c *listenerv3.FilterChain) bool { return c.GetName() == "c" })
	if at < 0 || l.GetFilterChains()[at].GetTransportSocketConnectTimeout().AsDuration() != time.Minute {
		t.Errorf("the chain at %d has no timeout of a minute", at)
	}
}

func TestSharedForEnvoy_AnSslTakesLessThanAKilobyte(t *testing.T) {
	file := &strings.Builder{}
	file.WriteString("listeners: [{id: l, port: 8443, protocol: https}]\nssls:\n")
	for i := range 500 {
		fmt.Fprintf(file, "- {id: c%d, snis: [c%[1]d.example.com], client: {ca: x}}\n", i)
	}
	for name, body := range tlsListenersAfter(t, []string{file.String()})[0] {
		if outer, _, err := compile.SharedForEnvoy(body); err != nil || len(outer) > 500_000 || len(body) > 500_000 {
			t.Errorf("%s takes %d bytes, and %d for Envoy: %v", name, len(body), len(outer), err)
		}
	}
}

// Servers build the separate form for any Envoy that asks, so a tenant could get around its quota with it.
func TestNextWithin_CountsSeparateManagersOfOtherListeners(t *testing.T) {
	s := newStore(t)
	before, _, _ := compile.Full(s.group().View())
	file := manySsls(200) + "listeners: [{id: l, port: 8443, protocol: https}]"
	var size int
	for _, body := range tlsListenersAfter(t, []string{file})[0] {
		expanded, _ := compile.HTTPSForEnvoy(body)
		size += len(expanded)
	}
	view, changes := s.commitYAML(file)
	if _, _, _, err := before.NextWithin(t.Context(), view, changes, compile.Limit{Bytes: uint64(size)}); err == nil {
		t.Errorf("a quota of %d bytes admits listeners of that size", size)
	}
}
