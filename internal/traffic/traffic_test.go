package traffic

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metricsv1 "go.opentelemetry.io/proto/otlp/metrics/v1"
	"google.golang.org/protobuf/encoding/protojson"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// collect returns what a collector sends in the minute after fill.
func collect(t *testing.T, fill func(*Collector)) (sent []*musterv1.RolloutTraffic) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := NewCollector(func(_ context.Context, report *musterv1.RolloutTraffic) error {
			sent = append(sent, report)
			return nil
		}, slog.New(slog.DiscardHandler))
		fill(c)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := c.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	return sent
}

func text(routes []*musterv1.RouteTraffic) string {
	var lines []string
	for _, r := range routes {
		lines = append(lines, fmt.Sprintf("%s:%d,%d,%d%v", r.GetRoute(), r.GetRequests(), r.GetErrors(), r.GetDenied(), r.GetLatency()))
	}
	slices.Sort(lines)
	return strings.Join(lines, " ")
}

func TestCollector_SendsSumsOnce(t *testing.T) {
	if sent := collect(t, func(c *Collector) { c.Add(&musterv1.RolloutTraffic{Group: "g", Id: 1}) }); sent != nil {
		t.Errorf("sent %v without requests", sent)
	}
	sent := collect(t, func(c *Collector) {
		c.Count("g", 1, true, "of an earlier rollout", Outcome{Status: 500}, 0)
		c.Count("g", 2, true, "a", Outcome{Status: 200}, 5*time.Millisecond)
		c.Count("g", 2, true, "a", Outcome{Status: 503}, 6*time.Millisecond)
		c.Count("g", 2, true, "a", Outcome{Status: 429}, time.Minute)
		c.Count("g", 2, false, "", Outcome{Status: 404}, 0)
		c.Add(&musterv1.RolloutTraffic{Group: "g", Id: 2, Cohort: []*musterv1.RouteTraffic{{Route: "a", Requests: 2, Denied: 9, Latency: []uint64{1, 20: 1}}}})
	})
	if len(sent) != 1 || sent[0].GetGroup() != "g" || sent[0].GetId() != 2 {
		t.Fatalf("sent %v", sent)
	}
	const want = "a:5,1,2[2 1 0 0 0 0 0 0 0 0 0 2] / :1,0,1[1 0 0 0 0 0 0 0 0 0 0 0]"
	if got := text(sent[0].GetCohort()) + " / " + text(sent[0].GetRest()); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// A WebSocket or a download may end long after the rollout that routed it.
func TestCollector_KeepsItsSumsWhenARequestOfAnEarlierRolloutEnds(t *testing.T) {
	sent := collect(t, func(c *Collector) {
		c.Count("g", 2, true, "a", Outcome{Status: 500}, 0)
		c.Count("g", 1, true, "a", Outcome{Status: 200}, time.Hour)
	})
	if len(sent) != 1 || sent[0].GetId() != 2 || text(sent[0].GetCohort()) != "a:1,1,0[1 0 0 0 0 0 0 0 0 0 0 0]" {
		t.Errorf("sent %v", sent)
	}
}

func TestCollector_BoundsRoutesAndKeepsTheirRequests(t *testing.T) {
	sent := collect(t, func(c *Collector) {
		c.Count("g", 1, false, strings.Repeat("x", maxRouteID+1), Outcome{Status: 200}, 0)
		for i := range 2 * maxRoutes {
			c.Count("g", 1, false, fmt.Sprint(i), Outcome{Status: 200}, 0)
		}
	})
	var requests uint64
	for _, r := range sent[0].GetRest() {
		requests += r.GetRequests()
		if len(r.GetRoute()) > maxRouteID {
			t.Errorf("a route of %d bytes", len(r.GetRoute()))
		}
	}
	if n := len(sent[0].GetRest()); n > maxRoutes+1 || requests != 2*maxRoutes+1 {
		t.Errorf("%d routes with %d requests", n, requests)
	}
}

func TestSample_IsBounded(t *testing.T) {
	for _, c := range []struct{ planes, least, most int }{{1, 1, 1}, {200, 200, 200}, {201, 70, 130}, {10_000, 140, 260}} {
		sample, n := wire.ParseSample(wire.SampleOf(c.planes).Bytes()), 0
		for i := range c.planes {
			if sample.Has(7, wire.Draw(fmt.Sprint("gateway-", i))) {
				n++
			}
		}
		if n < c.least || n > c.most {
			t.Errorf("%d of %d data planes report, want %d to %d", n, c.planes, c.least, c.most)
		}
	}
}

func TestFromEnvoy_CountsFailuresWithoutA5xx(t *testing.T) {
	for _, c := range []struct{ code, grpc, flags, want string }{
		{"200", "", "-", "ok"},
		{"200", "", "DC", "ok"},
		{"200", "0", "-", "ok"},
		{"304", "", "-", "ok"},
		{"302", "", "-", "redirected"},
		{"200", "3", "-", "refused"},
		{"200", "8", "RL", "refused"},
		{"429", "", "RL", "refused"},
		{"101", "", "SI", "ok"},
		{"0", "", "DC", "error"},
		{"200", "", "UPE", "error"},
		{"200", "", "DI,UT", "error"},
		{"200", "14", "UH", "error"},
		{"200", "13", "-", "error"},
		{"200", "16", "-", "denied"},
		{"200", "12", "NC", "denied"},
	} {
		var export metricsv1.ResourceMetrics
		if err := protojson.Unmarshal(fmt.Appendf(nil, `{"scopeMetrics": [{"metrics": [{"name": "muster_rollout.rest", "histogram": {
			"aggregationTemporality": 1, "dataPoints": [{"bucketCounts": [1], "attributes": [{"key": "code", "value": {"stringValue": %q}},
			{"key": "grpc", "value": {"stringValue": %q}}, {"key": "flags", "value": {"stringValue": %q}}]}]}}]}]}`, c.code, c.grpc, c.flags), &export); err != nil {
			t.Fatal(err)
		}
		r := FromEnvoy(&export).GetRest()[0]
		for class, n := range map[string]uint64{
			"ok": slices.Max(r.GetSuccessLatency()), "error": r.GetErrors(), "denied": r.GetDenied(), "refused": r.GetRefused(), "redirected": r.GetRedirected(),
		} {
			if (n == 1) != (c.want == class) || r.GetCountedMicros() != 5e6 {
				t.Errorf("%+v: got %v", c, r)
			}
		}
	}
}
