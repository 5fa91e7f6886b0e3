package dependency

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestTracker_ListsAServiceUntilItRecovers(t *testing.T) {
	now := time.Unix(1000, 0)
	tracker := New(func() time.Time { return now })
	report := func(after time.Duration, err error) []*musterv1.FailingDependency {
		now = now.Add(after)
		tracker.Report("g", "redis", "r:6379", err)
		return tracker.Failing()
	}
	if got := report(0, fmt.Errorf("the client left: %w", context.Canceled)); len(got) > 0 {
		t.Errorf("after a canceled call: %v", got)
	}
	want := &musterv1.FailingDependency{Group: "g", Kind: "redis", Address: "r:6379", Cause: "first", Since: timestamppb.New(now)}
	for i, err := range []error{errors.New("first"), nil, errors.New("second"), nil} {
		if got := report(time.Duration(min(i, 1))*time.Second, err); len(got) != 1 || !proto.Equal(got[0], want) {
			t.Errorf("intermittent failure %d: %v", i, got)
		}
	}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(tracker)
	if families, err := registry.Gather(); err != nil || len(families) != 2 ||
		families[0].GetMetric()[0].GetGauge().GetValue() != 1 || families[1].GetMetric()[0].GetCounter().GetValue() != 2 {
		t.Errorf("metrics: %v, %v", families, err)
	}
	if got := report(settleTime, nil); len(got) > 0 {
		t.Errorf("after the recovery: %v", got)
	}
	report(0, errors.New("third"))
	if got := report(causeInterval, errors.New("fourth")); len(got) != 1 || got[0].GetCause() != "fourth" {
		t.Errorf("the cause is not updated: %v", got)
	}
	now = now.Add(expiry)
	if len(tracker.Failing()) > 0 {
		t.Error("a service that is not called any more stays listed")
	}
}

func TestTracker_FollowsTheCauseButNotItsDetails(t *testing.T) {
	now := time.Unix(1000, 0)
	tracker := New(func() time.Time { return now })
	want := ""
	for _, step := range []struct {
		cause string
		isNew bool
	}{
		{"read tcp 10.0.0.1:35306: i/o timeout", true},
		{"read tcp 10.0.0.1:41877: i/o timeout", false},
		{"responded with 503: request 7f3a9c-01", true},
		{"responded with 503: request b81e22-9d", false},
		{"responded with 401: request 7f3a9c-01", true},
	} {
		now = now.Add(5 * time.Second)
		tracker.Report("g", "k", "a", errors.New(step.cause))
		if step.isNew {
			want = step.cause
		}
		if got := tracker.Failing()[0].GetCause(); got != want {
			t.Errorf("after %q: got %q, want %q", step.cause, got, want)
		}
	}
}

func TestTracker_IsBounded(t *testing.T) {
	tracker := New(func() time.Time { return time.Unix(1000, 0) })
	fail := func(group string) {
		for i := range 2 * maxFailing {
			tracker.Report(group, "opa", fmt.Sprint(i), errors.New(strings.Repeat("x", 2*maxCause)))
		}
	}
	fail("")
	if got := tracker.Failing(); len(got) != maxFailing || len(got[0].GetCause()) != maxCause {
		t.Errorf("%d services of one group", len(got))
	}
	for i := range 2 * maxTotal / maxFailing {
		fail(fmt.Sprint(i))
	}
	if got := tracker.Failing(); len(got) != maxTotal || len(Sanitize(got)) != maxFailing {
		t.Errorf("%d services in all", len(got))
	}
	tracker.Reset()
	if len(tracker.Failing()) != maxFailing {
		t.Errorf("%d services after a reset, want those without a group", len(tracker.Failing()))
	}
}

func TestTracker_HidesCredentials(t *testing.T) {
	for address, want := range map[string]string{
		"https://ann:canary@logs.test:9200/canary?token=canary": "https://logs.test:9200",
		"http://logs.test#canary":                               "http://logs.test",
		"ann:canary@redis.test:6379":                            "redis.test:6379",
		"vault/1":                                               "vault/1",
	} {
		tracker := New(time.Now)
		tracker.Report("g", "kind", address, errors.New("$secret://vault/1/a: Post \"https://ann:canary@a.test/canary?k=canary\": \x1b[0mEOF"))
		if got := tracker.Failing()[0]; got.GetAddress() != want || got.GetCause() != `$secret://vault/1/a: Post "https://a.test":  [0mEOF` {
			t.Errorf("%s: %v", address, got)
		}
	}
}
