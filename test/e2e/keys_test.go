//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/load"
)

// TestKeyAuth_KeyWorksWhileConsumersChange sends requests with unchanged keys, and without
// one, to each data plane while other consumers are added, changed and removed, alone and many
// at once. The group has shards from the start, because the move to them drains connections.
func TestKeyAuth_KeyWorksWhileConsumersChange(t *testing.T) {
	t.Parallel()
	const many, stay, rounds = 300, 6, 60
	a := startBackend(t, "a")
	s := newSite(t, 0)
	ctx := t.Context()
	if _, err := s.Admin.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "keys"}}); err != nil {
		t.Fatal(err)
	}
	guarded := func(id string, config map[string]any) *musterv1.Change {
		c := routeOf(id, "/*")
		c.GetPut().GetRoute().Plugins = map[string]*structpb.Struct{"key-auth": plugin(config)}
		return c
	}
	stable := func(i int) string { return fmt.Sprintf("a-key-that-stays-%d", i) }
	changes := []*musterv1.Change{
		serviceOn("usual", "usual.example.com", "", a), guarded("usual", nil),
		serviceOn("own", "own.example.com", "", a), guarded("own", map[string]any{"header": "authorization", "query": "token", "hide_credentials": true}),
	}
	for i := range stay {
		changes = append(changes, consumer(fmt.Sprint("stays-", i)), keyOf(fmt.Sprint("stays-", i), stable(i)))
	}
	changes = append(changes, numberedKeys(0, shardedKeys)...)
	rev, err := s.commit(ctx, "keys", changes...)
	if err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, "keys")
	if err := s.wait(ctx, "keys", rev, len(planes)); err != nil {
		t.Fatal(err)
	}
	var requests []load.Request
	for _, p := range planes {
		if err := p.settled(ctx); err != nil {
			t.Fatal(err)
		}
		for i := range stay {
			requests = append(requests, load.Request{
				Name: fmt.Sprint(p.name, " header ", i), Addr: p.gate.HTTP, Host: "usual.example.com", Path: "/x", Header: http.Header{"Apikey": {stable(i)}},
			})
		}
		requests = append(requests,
			load.Request{Name: p.name + " query", Addr: p.gate.HTTP, Host: "usual.example.com", Path: "/x?apikey=" + stable(0)},
			load.Request{Name: p.name + " own header", Addr: p.gate.HTTP, Host: "own.example.com", Path: "/x", Header: http.Header{"Authorization": {stable(1)}}},
			load.Request{Name: p.name + " own query", Addr: p.gate.HTTP, Host: "own.example.com", Path: "/x?token=" + stable(2)},
			load.Request{Name: p.name + " no key", Addr: p.gate.HTTP, Host: "usual.example.com", Path: "/x", Want: http.StatusUnauthorized},
			load.Request{Name: p.name + " unknown key", Addr: p.gate.HTTP, Host: "own.example.com", Path: "/x?token=nobody-s", Want: http.StatusUnauthorized},
		)
	}
	running := load.Start(ctx, 10*time.Millisecond, requests...)
	commit := func(changes ...*musterv1.Change) {
		t.Helper()
		if rev, err = s.commit(ctx, "keys", changes...); err != nil {
			t.Fatal(err)
		}
	}
	name := func(i int) string { return fmt.Sprintf("guest-%03d", i) }
	// reloads counts the updates of the filter that refers to the shards.
	reloads := func() (sum int64) {
		for _, p := range planes {
			if p.envoy != nil {
				// Envoy counts an update once its worker has it, so let that run first.
				if err := p.answers(ctx, "usual.example.com/x", http.StatusUnauthorized); err != nil {
					t.Fatal(err)
				}
				n, err := p.envoy.Sum(ctx, `^extension_config_discovery\.http_filter\.key-auth\.config_reload$`)
				if err != nil {
					t.Fatal(err)
				}
				sum += n
			}
		}
		return sum
	}
	var withMany int64
	for round := range rounds {
		if round == 21 { // the last round with the first many keys
			withMany = reloads()
		}
		i := round % 20
		switch round % 4 {
		case 0:
			commit(consumer(name(i)), keyOf(name(i), fmt.Sprintf("the-key-of-%s-in-%d", name(i), round)))
		case 1:
			commit(keyOf(name(i-1), fmt.Sprintf("a-changed-key-in-%d", round)))
		case 2:
			commit(remove(musterv1.Kind_KIND_CONSUMER, name(i-2)))
		case 3:
			commit(consumer(name(i)), keyOf(name(i), fmt.Sprintf("the-key-of-%s-in-%d", name(i), round)))
		}
		if round%15 == 14 {
			var all []*musterv1.Change
			for n := range many {
				all = append(all, consumer(name(100+n)), keyOf(name(100+n), fmt.Sprintf("many-%d-%d", n, round)))
			}
			commit(all...)
		}
		if round%15 == 6 && round > 15 {
			var all []*musterv1.Change
			for n := range many {
				all = append(all, remove(musterv1.Kind_KIND_CONSUMER, name(100+n)))
			}
			commit(all...)
		}
		if round%5 == 0 {
			if err := s.wait(ctx, "keys", rev, len(planes)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := s.wait(ctx, "keys", rev, len(planes)); err != nil {
		t.Error(err)
	}
	if n := reloads(); n != withMany {
		t.Errorf("key-auth had %d updates with many keys and %d at the end; replacing it can crash Envoy", withMany, n)
	}
	report := running.Stop()
	t.Logf("%d requests", report.Sent)
	if report.Failed > 0 {
		t.Errorf("%d of %d failed: %q", report.Failed, report.Sent, report.Failures[:min(5, len(report.Failures))])
	}
	if report.Sent < 500 {
		t.Errorf("only %d requests were sent", report.Sent)
	}
	for _, p := range planes {
		if err := p.answers(ctx, "usual.example.com/x", 200, "apikey", fmt.Sprintf("many-%d-%d", many-1, rounds-1)); err != nil {
			t.Error(err)
		}
	}
}

// TestKeyAuth_GlobalRuleIsAddedAndRemoved switches the rule on and off while consumers change.
// A request with an unchanged key always passes.
func TestKeyAuth_GlobalRuleIsAddedAndRemoved(t *testing.T) {
	t.Parallel()
	const rounds = 60
	a := startBackend(t, "a")
	s := newSite(t, 0)
	s.group(t, "rule")
	ctx := t.Context()
	changes := []*musterv1.Change{serviceOn("open", "open.example.com", "", a), routeOf("open", "/*")}
	for i := range 4 {
		changes = append(changes, consumer(fmt.Sprint("stays-", i)), keyOf(fmt.Sprint("stays-", i), fmt.Sprint("a-key-that-stays-", i)))
	}
	rev, err := s.commit(ctx, "rule", changes...)
	if err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, "rule")
	if err := s.wait(ctx, "rule", rev, len(planes)); err != nil {
		t.Fatal(err)
	}
	var requests []load.Request
	for _, p := range planes {
		if err := p.settled(ctx); err != nil {
			t.Fatal(err)
		}
		for i := range 4 {
			requests = append(requests, load.Request{
				Name: fmt.Sprint(p.name, " ", i), Addr: p.gate.HTTP, Host: "open.example.com", Path: "/x", Header: http.Header{"Apikey": {fmt.Sprint("a-key-that-stays-", i)}},
			})
		}
	}
	running := load.Start(ctx, 5*time.Millisecond, requests...)
	rule := put(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{
		Id: "keys", Plugins: map[string]*structpb.Struct{"key-auth": plugin(nil)}}}})
	for round := range rounds {
		toggle := rule
		if round%2 == 1 {
			toggle = remove(musterv1.Kind_KIND_GLOBAL_RULE, "keys")
		}
		for _, change := range [][]*musterv1.Change{
			{consumer("guest"), keyOf("guest", fmt.Sprint("the-guests-key-in-", round))},
			{toggle},
			{remove(musterv1.Kind_KIND_CONSUMER, "guest")},
		} {
			if rev, err = s.commit(ctx, "rule", change...); err != nil {
				t.Fatal(err)
			}
		}
		// Every other time with a pause between on and off.
		if round%4 >= 2 {
			continue
		}
		if err := s.wait(ctx, "rule", rev, len(planes)); err != nil {
			t.Fatal(err)
		}
		want := map[int]int{0: http.StatusUnauthorized, 1: http.StatusOK}[round%2]
		for _, p := range planes {
			// An Envoy acknowledges a moment before its workers have the change.
			if err := eventually(ctx, ackTimeout, func() error { return p.answers(ctx, "open.example.com/x", want) }); err != nil {
				t.Error(err)
			}
		}
	}
	if err := s.wait(ctx, "rule", rev, len(planes)); err != nil {
		t.Error(err)
	}
	report := running.Stop()
	t.Logf("%d requests", report.Sent)
	if report.Failed > 0 {
		t.Errorf("%d of %d failed: %q", report.Failed, report.Sent, report.Failures[:min(5, len(report.Failures))])
	}
	if report.Sent < 500 {
		t.Errorf("only %d requests were sent", report.Sent)
	}
}

// TestKeyAuth_FirstAndLastKey sends no key, and wrong ones, while a group gets its first
// consumer and loses its last.
func TestKeyAuth_FirstAndLastKey(t *testing.T) {
	t.Parallel()
	const rounds = 20
	a := startBackend(t, "a")
	s := newSite(t, 0)
	s.group(t, "first")
	ctx := t.Context()
	guarded := routeOf("s", "/*")
	guarded.GetPut().GetRoute().Plugins = map[string]*structpb.Struct{"key-auth": plugin(nil)}
	rev, err := s.commit(ctx, "first", serviceOn("s", "s.example.com", "", a), guarded)
	if err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, "first")
	if err := s.wait(ctx, "first", rev, len(planes)); err != nil {
		t.Fatal(err)
	}
	var requests []load.Request
	for _, p := range planes {
		if err := p.settled(ctx); err != nil {
			t.Fatal(err)
		}
		for i, header := range []http.Header{nil, {"Apikey": {"wrong"}}, {"Apikey": {"another"}}, {"Apikey": {"a-third"}}} {
			requests = append(requests, load.Request{
				Name: fmt.Sprint(p.name, " ", i), Addr: p.gate.HTTP, Host: "s.example.com", Path: "/x", Header: header, Want: http.StatusUnauthorized,
			})
		}
	}
	running := load.Start(ctx, 2*time.Millisecond, requests...)
	for round := range rounds {
		for _, change := range [][]*musterv1.Change{
			{consumer("guest"), keyOf("guest", fmt.Sprint("the-guests-key-in-", round))},
			{remove(musterv1.Kind_KIND_CONSUMER, "guest")},
		} {
			if rev, err = s.commit(ctx, "first", change...); err != nil {
				t.Fatal(err)
			}
			if err := s.wait(ctx, "first", rev, len(planes)); err != nil {
				t.Fatal(err)
			}
		}
	}
	report := running.Stop()
	t.Logf("%d requests", report.Sent)
	if report.Failed > 0 {
		t.Errorf("%d of %d failed: %q", report.Failed, report.Sent, report.Failures[:min(5, len(report.Failures))])
	}
	if report.Sent < 500 {
		t.Errorf("only %d requests were sent", report.Sent)
	}
}

// TestEnvoy_ConfigDump reads the whole dump of each Envoy. The shortened type URLs of a group with shards must not
// prevent that, and no key may cost a line in the log.
func TestEnvoy_ConfigDump(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.group(t, "dump")
	ctx := t.Context()
	planes := s.planes(t, "dump")
	for _, changes := range [][]*musterv1.Change{
		{consumer("alice")}, {keyOf("alice", "a-key")}, numberedKeys(0, shardedKeys), {remove(musterv1.Kind_KIND_CONSUMER, "alice")},
	} {
		for _, p := range planes {
			if p.envoy == nil {
				continue
			}
			if err := p.settled(ctx); err != nil {
				t.Fatal(err)
			}
			resp, err := http.Get("http://" + p.envoy.Addr + "/config_dump?include_eds")
			if err != nil {
				t.Fatalf("%s: %v", p.name, err)
			}
			_ = resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				t.Errorf("%s: %s", p.name, resp.Status)
			}
			if log := p.envoy.LogTail(1 << 20); strings.Contains(log, "[misc]") {
				t.Errorf("%s logs warnings of no use:\n%s", p.name, log[:min(2000, len(log))])
			}
		}
		rev, err := s.commit(ctx, "dump", changes...)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.wait(ctx, "dump", rev, len(planes)); err != nil {
			t.Fatal(err)
		}
	}
}
