package dataplane

import (
	"crypto/ed25519"
	"crypto/rand"
	"math/bits"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testwait"
)

func TestUpstream_RemovesDuplicateServers(t *testing.T) {
	cfg := config(&gatherer{})
	cfg.Servers = []string{"127.0.0.1:1", "127.0.0.1:1"}
	cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = time.Minute, time.Minute
	var attempts atomic.Int64
	cfg.Hooks.Unreachable = func(string, error) { attempts.Add(1) }
	run(t, cfg)
	testwait.Until(t, "it is tried", func() bool { return attempts.Load() > 0 })
	time.Sleep(50 * time.Millisecond)
	if n := attempts.Load(); n != 1 {
		t.Errorf("%d attempts", n)
	}
}

func TestUpstream_WakesWaitingClients(t *testing.T) {
	ads := newFakeADS(t)
	ads.fail(errUnavailable)
	up, err := NewUpstream(UpstreamConfig{Servers: []string{ads.addr}, Insecure: true})
	if err != nil {
		t.Fatal(err)
	}
	patient := config(&gatherer{})
	patient.Upstream, patient.Timing.BackoffMin = up, time.Minute
	var tried atomic.Int64
	patient.Hooks.Unreachable = func(string, error) { tried.Add(1) }
	waiting, err := New(patient)
	if err != nil {
		t.Fatal(err)
	}
	waiting.picker.randomness = func() float64 { return 0 } // half a minute, and no spread
	start(t, waiting)
	testwait.Until(t, "it waits", func() bool { return tried.Load() == 1 })
	ads.fail(nil)
	other := config(&gatherer{})
	other.Upstream = up
	run(t, other)
	testwait.Until(t, "it is back as well", func() bool { return waiting.Status().Server != "" })
}

func TestClient_UnknownDigestIsNoFailure(t *testing.T) {
	ads := newFakeADS(t)
	ads.fail(status.Error(codes.FailedPrecondition, "say it by name"))
	cfg := config(&gatherer{}, ads)
	cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = time.Minute, time.Minute
	var tried atomic.Int64
	cfg.Hooks.Unreachable = func(string, error) { tried.Add(1) }
	run(t, cfg)
	testwait.Until(t, "it is refused again", func() bool { return tried.Load() == 1 })
	if _, streams := ads.openStreams(); streams != 2 {
		t.Errorf("%d streams, want a second at once", streams)
	}
}

func TestUpstream_TriesAnsweringServerNext(t *testing.T) {
	a, b := newFakeADS(t), newFakeADS(t)
	a.fail(errUnavailable)
	b.fail(errUnavailable)
	cfg := config(&gatherer{}, a, b)
	cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = time.Minute, time.Minute
	tried := make(chan string, 10)
	cfg.Hooks.Unreachable = func(server string, _ error) { tried <- server }
	cfg.Hooks.Connected = func(server string) { tried <- server }
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	c.picker.randomness = func() float64 { return 0 }
	start(t, c)
	<-tried
	<-tried
	b.fail(nil)
	testwait.Until(t, "it is woken", func() bool { // only a client that already waits hears it
		c.upstream.Heard(b.addr)
		return len(tried) > 0
	})
	if got := <-tried; got != b.addr {
		t.Errorf("%s was tried, not %s", got, b.addr)
	}
}

func TestUpstream_RefusingClientsDoNotWakeEachOther(t *testing.T) {
	t.Parallel()
	ads := newFakeADS(t)
	ads.set(map[string][]string{ClusterType: {"a@1.1.aaaaaaaa"}})
	up, err := NewUpstream(UpstreamConfig{Servers: []string{ads.addr}, Insecure: true})
	if err != nil {
		t.Fatal(err)
	}
	trusted, _, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	const clients = 10
	began := time.Now()
	for range clients {
		cfg := config(&gatherer{})
		cfg.Upstream, cfg.ManifestKeys, cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = up, []ed25519.PublicKey{trusted}, 100*time.Millisecond, time.Minute
		run(t, cfg)
	}
	time.Sleep(time.Second)
	_, streams := ads.openStreams()
	// The pauses double, and the first takes 50 ms at least: six attempts in a second.
	took := time.Since(began)
	if attempts := 1 + bits.Len(uint(took/(50*time.Millisecond))); streams > attempts*clients {
		t.Errorf("%d streams in %v", streams, took)
	}
}

// A proxy on the way that answers 500, say.
func TestSkipType_NeedsATypeInTheError(t *testing.T) {
	ads := newFakeADS(t)
	ads.set(map[string][]string{ClusterType: {"a@1.1.aaaaaaaa"}})
	ads.fail(status.Error(codes.Unknown, "unexpected HTTP status code received from server: 500"))
	cfg := config(&gatherer{}, ads)
	var tried atomic.Int64
	cfg.Hooks.Unreachable = func(string, error) { tried.Add(1) }
	c, _ := run(t, cfg)
	testwait.Until(t, "it has failed", func() bool { return tried.Load() > 0 })
	ads.fail(nil)
	testwait.Until(t, "all is in service", func() bool { return c.Status().Configured && c.State().Len(ClusterType) == 1 })
}
