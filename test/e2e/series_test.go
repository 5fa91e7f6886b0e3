package e2e

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/e2e/behaviour"
)

// counted sends a request, if there is a path, until a data plane's metrics have the values.
func (p *plane) counted(t *testing.T, path string, want map[string]func(float64) bool) {
	t.Helper()
	if err := eventually(t.Context(), ackTimeout, func() error {
		if path != "" {
			if _, _, err := p.get(t.Context(), "series.test"+path); err != nil {
				return err
			}
		}
		for metric, right := range want {
			values, err := behaviour.Metrics(t.Context(), p.gate.Metrics, metric)
			if err != nil {
				return err
			}
			if !right(values[0]) {
				return fmt.Errorf("%s is %v", metric, values[0])
			}
		}
		return nil
	}); err != nil {
		t.Fatalf("%s: %v", p.name, err)
	}
}

func noneCounted(n float64) bool { return n == 0 }
func oneCounted(n float64) bool  { return n == 1 }
func someCounted(n float64) bool { return n > 0 }

func TestSeries_EndWithTheirConsumerOnTheGateway(t *testing.T) {
	t.Parallel()
	const group = "series"
	s := newSiteHere(t)
	s.group(t, group)
	p := s.startGateway(t, group)
	serve := func(consumers ...string) {
		t.Helper()
		revision, err := s.sync(t.Context(), group, `
global_rules: {prometheus: {}}
routes:
- {id: key, uri: /key, plugins: {key-auth: {}, mocking: {response_example: in}}, upstream: {nodes: {"127.0.0.1:1": 1}}}
- {id: basic, uri: /basic, plugins: {basic-auth: {}, mocking: {response_example: in}}, upstream: {nodes: {"127.0.0.1:1": 1}}}
consumers: [`+strings.Join(consumers, ",")+`]`)
		if err == nil {
			err = s.wait(t.Context(), group, revision, 1)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	const ann, bob = `{username: ann, plugins: {key-auth: {key: sesame}}}`, `{username: bob, plugins: {basic-auth: {username: b, password: p}}}`
	many := []string{bob}
	for i := range 100 { // enough for shards
		many = append(many, fmt.Sprintf(`{username: c%d, plugins: {key-auth: {key: k%[1]d}}}`, i))
	}
	serve(ann, bob)
	for path, header := range map[string][]string{"/key": {"apikey", "sesame"}, "/basic": {"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte("b:p"))}} {
		if status, _, err := p.get(t.Context(), "series.test"+path, header...); status != http.StatusOK {
			t.Fatalf("%s: %d, %v", path, status, err)
		}
	}
	const ofAnn, ofBob = `envoy_apisix_http_status{consumer="ann"}`, `envoy_apisix_http_status{consumer="bob"}`
	p.counted(t, "", map[string]func(float64) bool{ofAnn: oneCounted, ofBob: oneCounted})
	serve(many...)
	p.counted(t, "", map[string]func(float64) bool{ofAnn: noneCounted, ofBob: oneCounted})
	serve(many[1:]...)
	p.counted(t, "", map[string]func(float64) bool{ofBob: noneCounted})
}

func TestSeries_AreBoundedOnEnvoy(t *testing.T) {
	t.Parallel()
	for i, binary := range slices.Concat(envoys, oldEnvoys) {
		t.Run(binary.Name(), func(t *testing.T) {
			t.Parallel()
			const group = "series"
			s := newSiteHere(t)
			s.group(t, group)
			backend := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
			t.Cleanup(backend.Close)
			config := sslsNamed(t, "a") + "\nglobal_rules: {prometheus: {}}\nroutes:\n"
			for _, id := range []string{"a", "b"} {
				config += fmt.Sprintf("- {id: %s, uri: /%[1]s, upstream: {nodes: {%q: 1}}}\n", id, backend.Listener.Addr())
			}
			revision, err := s.sync(t.Context(), group, config)
			if err != nil {
				t.Fatal(err)
			}
			// The flush interval does not divide the idle time, and the series of one route fill the limit.
			p := s.startEnvoyAt(t, group, binary, fmt.Sprintf("127.0.0.%d", 10+i), "--metrics-idle-time", "3s", "--stats-flush-interval", "700ms", "--metrics-max-series", "3")
			if err := s.wait(t.Context(), group, revision, 1); err != nil {
				t.Fatal(err)
			}
			const a, b = `envoy_apisix_http_status{route="a",code="200"}`, `envoy_apisix_http_status{route="b",code="200"}`
			p.counted(t, "/a", map[string]func(float64) bool{a: someCounted})
			if binary.Name() >= "1.39" {
				p.counted(t, "/b", map[string]func(float64) bool{"envoy_server_stats_overflow_counter{}": someCounted})
			}
			p.counted(t, "/b", map[string]func(float64) bool{a: noneCounted, `envoy_apisix_http_latency_count{route="a"}`: noneCounted, b: someCounted})
			if gauges, err := p.envoy.Stats(t.Context(), `^listener\..*\.certificate\.`); err != nil || len(gauges) > 0 {
				t.Errorf("gauges that would outlast their certificates: %v, %v", gauges, err)
			}
		})
	}
}
