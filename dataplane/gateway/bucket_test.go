package gateway

import (
	"testing"
	"time"

	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// As in APISIX, a window begins with its first request, and refusals do not extend it.
func TestBucket_CountsInFixedWindows(t *testing.T) {
	var elapsed time.Duration
	config := &typev3.TokenBucket{MaxTokens: 2, TokensPerFill: wrapperspb.UInt32(2), FillInterval: durationpb.New(time.Minute)}
	b, err := newBucket(config, func() time.Time { return time.Unix(0, 0).Add(elapsed) })
	if err != nil {
		t.Fatal(err)
	}
	b.window = time.Minute
	for _, step := range []struct {
		at      time.Duration
		left    quota
		allowed bool
	}{
		{50 * time.Second, quota{2, 1, 60}, true},
		{61 * time.Second, quota{2, 0, 49}, true},
		{100 * time.Second, quota{2, 0, 10}, false},
		{110*time.Second - time.Millisecond, quota{2, 0, 1}, false},
		{110 * time.Second, quota{2, 1, 60}, true},
		{500 * time.Second, quota{2, 1, 60}, true},
	} {
		elapsed = step.at
		if left, allowed := b.takeInWindow(); left != step.left || allowed != step.allowed {
			t.Errorf("at %v: %+v, %v; want %+v, %v", step.at, left, allowed, step.left, step.allowed)
		}
	}
}
