package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

func consumers(t *testing.T, n int) (all []*musterv1.Resource) {
	for i := range n {
		all = append(all, consumer(t, fmt.Sprint("user-", i)))
	}
	return all
}

// clientCASsls returns ssls that each have a filter chain of their own.
func clientCASsls(n int) (all []*musterv1.Resource) {
	for i := range n {
		r := certificate(fmt.Sprint("certificate-", i), "cert")
		r.GetSsl().Client = &musterv1.SslClient{Ca: "ca"}
		all = append(all, r)
	}
	return all
}

// Chains of the old level drain after a raise or a lowering, and Envoy can crash if their key filters are replaced.
func TestNext_LevelOfDirectKeyShardsKeepsTheKeyFilters(t *testing.T) {
	direct := level.DirectKeyShards.Level()
	for _, keys := range []int{0, 3, 200} {
		st := storeOfLevel(t, uint32(direct-1))
		view, _ := st.commit(append(consumers(t, keys), certificate("a", "cert")))
		compiled, _, _ := compile.Full(view)
		for _, l := range []level.Level{direct, direct - 1} {
			st.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: uint32(l)}}})
			var delta compile.Delta
			compiled, delta, _ = compiled.Next(st.group().View(), nil)
			if len(delta.Upsert) == 0 {
				t.Errorf("%d keys, to level %s: nothing changes", keys, l)
			}
			changed := delta.Remove
			for _, r := range delta.Upsert {
				changed = append(changed, r.Key)
			}
			for _, k := range changed {
				ofCode := strings.HasPrefix(strings.TrimPrefix(k.Name, "global."), "code-")
				if k.TypeURL != wire.ListenerType && !ofCode && !slices.Contains([]string{"key-hash", "openid-userinfo", "global.openid-userinfo", wire.FixedWindows}, k.Name) { // new at the level
					t.Errorf("%d keys, to level %s: %s changes", keys, l, k.Name)
				}
			}
		}
	}
}

func TestNext_ChangedKeySendsOnlyItsShard(t *testing.T) {
	st := storeOfLevel(t, uint32(level.Newest))
	view, _ := st.commit(append(consumers(t, 200), certificate("a", "cert")))
	compiled, _, _ := compile.Full(view)
	_, delta, _ := compiled.Next(st.commit([]*musterv1.Resource{consumer(t, "new")}))
	if len(delta.Upsert) != 1 || delta.Upsert[0].Name != plugin.KeyShard("key-of-new") {
		t.Errorf("%d resources change, want only the key's shard", len(delta.Upsert))
	}
}

func TestNextWithin_ListenerHolds1000ClientCAsWithKeyShards(t *testing.T) {
	testmode.SkipIfShort(t)
	st := storeOfLevel(t, uint32(level.Newest))
	view, changes := st.commit(append(consumers(t, 200), clientCASsls(1000)...))
	compiled, delta, problems, err := compile.Empty().NextWithin(t.Context(), view, changes, compile.Limit{})
	if err != nil || len(problems) > 0 || !compiled.HasKeyShards() {
		t.Fatalf("error %v, problems %.300v", err, problems.Error())
	}
	for _, r := range delta.Upsert {
		if r.TypeURL == wire.ListenerType {
			t.Logf("listener %s has %d bytes", r.Name, len(r.Body))
		}
	}
}

func TestNext_RefusesKeysWhoseShardsMakeAListenerTooLarge(t *testing.T) {
	testmode.SkipIfShort(t)
	st := storeOfLevel(t, uint32(level.SharedManagers.Level()-1))
	view, _ := st.commit(clientCASsls(1300))
	compiled, _, problems := compile.Full(view)
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	if _, _, problems = compiled.Next(st.commit(consumers(t, 200))); len(problems) != 1 || !strings.Contains(problems[0].Hint, "with this many credentials") {
		t.Errorf("problems = %v, want one that names the credentials as the cause", problems)
	}
}

func TestNext_SharedManagersAdmitWhatOnlySeparateOnesExceed(t *testing.T) {
	testmode.SkipIfShort(t)
	st := storeOfLevel(t, uint32(level.SharedManagers.Level()))
	view, _ := st.commit(clientCASsls(1300))
	before, _, _ := compile.Full(view)
	after, _, problems := before.Next(st.commit(consumers(t, 200)))
	if len(problems) > 0 || !before.FitsSeparateSSLs() || after.FitsSeparateSSLs() {
		t.Errorf("problems %v; separate managers fit before: %t, after: %t", problems, before.FitsSeparateSSLs(), after.FitsSeparateSSLs())
	}
}
