package names

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testmode"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testmode.Tune(m)) }

func addrsOf(texts ...string) (addrs []netip.Addr) {
	for _, text := range texts {
		addrs = append(addrs, netip.MustParseAddr(text))
	}
	return addrs
}

// respond returns a Source that takes some time.
func respond(delay time.Duration, err error, addrs ...string) func(context.Context, string, string) ([]netip.Addr, error) {
	return func(ctx context.Context, _, _ string) ([]netip.Addr, error) {
		if delay > 0 && !sleep.For(ctx, delay) {
			return nil, ctx.Err()
		}
		return addrsOf(addrs...), err
	}
}

func TestLookup_KeepsTheLastGoodAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Resolver
		defer r.Close()
		failure := errors.New("server misbehaving")
		for _, step := range []struct {
			what   string
			source func(context.Context, string, string) ([]netip.Addr, error)
			want   string
			after  time.Duration
		}{
			{"a first lookup that outlasts its caller", respond(30*time.Second, nil, "::ffff:127.0.0.1"), "lookup a.test: i/o timeout", 3 * time.Second},
			{"a failure", respond(0, failure), "[127.0.0.1]", 0},
			{"silence", respond(time.Hour, nil), "[127.0.0.1]", staleAfter},
			{"a quick change", respond(time.Millisecond, nil, "127.0.0.2"), "[127.0.0.2]", time.Millisecond},
			{"a slow change", respond(6*time.Second, nil, "127.0.0.3"), "[127.0.0.2]", staleAfter},
			{"a slow removal", respond(6*time.Second, notFound("a.test")), "[127.0.0.3]", staleAfter},
			{"a failure after the removal", respond(0, failure), "lookup a.test: server misbehaving", 0},
			{"a return", respond(0, nil, "127.0.0.4"), "[127.0.0.4]", 0},
			{"no address", respond(0, nil), "lookup a.test: no such host", 0},
		} {
			r.Source = step.source
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			start := time.Now()
			addrs, err := r.LookupNetIP(ctx, "ip", "a.test")
			cancel()
			got := fmt.Sprint(addrs)
			if err != nil {
				got = err.Error()
			}
			if got != step.want || time.Since(start) != step.after {
				t.Errorf("%s: %s after %s, want %s after %s", step.what, got, time.Since(start), step.want, step.after)
			}
			clear(addrs) // they are the caller's
			r.lookups.Wait()
			if time.Since(start) > lookupTimeout {
				t.Errorf("%s: the lookup took %s", step.what, time.Since(start))
			}
		}
	})
}

func TestLookup_LeavesAHurriedCallerTimeToConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := Resolver{Source: respond(time.Second, nil, "127.0.0.1")}
		defer r.Close()
		if _, err := r.LookupNetIP(t.Context(), "ip", "a.test"); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), staleAfter/2)
		defer cancel()
		start := time.Now()
		if _, err := r.LookupNetIP(ctx, "ip", "a.test"); err != nil || time.Since(start) != staleAfter/4 {
			t.Errorf("%v after %s", err, time.Since(start))
		}
	})
}

func TestLookup_CallersShareOneLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lookups atomic.Int32
		r := Resolver{Source: func(ctx context.Context, network, host string) ([]netip.Addr, error) {
			return respond(time.Duration(lookups.Add(1)-1)*time.Hour, nil, "127.0.0.1")(ctx, network, host)
		}}
		defer r.Close()
		start := time.Now()
		for range 100 {
			if _, err := r.LookupNetIP(t.Context(), "ip", "a.test"); err != nil {
				t.Fatal(err)
			}
		}
		if lookups.Load() != 2 || time.Since(start) != staleAfter {
			t.Errorf("%d lookups in %s, want 2 in %s", lookups.Load(), time.Since(start), staleAfter)
		}
		if addrs, err := r.Refresh(t.Context(), "ip", "a.test"); err == nil || time.Since(start) != lookupTimeout {
			t.Errorf("Refresh: %v after %s, want the failure of the lookup", addrs, time.Since(start))
		}
	})
}

func TestLookup_ForgetsTheLeastRecentlyUsedNames(t *testing.T) {
	r := Resolver{Source: respond(0, nil, "127.0.0.1")}
	defer r.Close()
	for i := range 2 * maxNames {
		if i%1000 == 0 {
			_, _ = r.LookupNetIP(t.Context(), "ip", "used.test")
		}
		_, _ = r.LookupNetIP(t.Context(), "ip", fmt.Sprint(i, ".test"))
	}
	r.lookups.Wait()
	if kept := r.known.Contains(question{"ip", "used.test"}); !kept || r.known.Len() != maxNames || len(r.running) != 0 {
		t.Errorf("%d names and %d lookups; the name in use is kept: %t", r.known.Len(), len(r.running), kept)
	}
}

func TestLookup_BoundsWaitingNamesUntilClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := Resolver{Source: respond(time.Hour, nil)}
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for i := range maxNames {
			_, _ = r.LookupNetIP(gone, "ip", fmt.Sprint(i, ".test"))
		}
		if _, err := r.LookupNetIP(t.Context(), "ip", "more.test"); !errors.Is(err, errTooManyNames) {
			t.Errorf("one more name: %v", err)
		}
		start := time.Now()
		r.Close()
		if _, err := r.LookupNetIP(t.Context(), "ip", "a.test"); !errors.Is(err, net.ErrClosed) || len(r.running) != 0 || time.Since(start) != 0 {
			t.Errorf("%s after Close: %d lookups, %v", time.Since(start), len(r.running), err)
		}
	})
}
