package compile_test

import (
	"fmt"
	"slices"
	"testing"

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

func TestNext_ChangedKeySendsOnlyItsShard(t *testing.T) {
	st := newStore(t)
	view, _ := st.commit(append(consumers(t, 200), certificate("a", "cert")))
	compiled, _, _ := compile.Full(view)
	_, delta, _ := compiled.Next(st.commit([]*musterv1.Resource{consumer(t, "new")}))
	if len(delta.Upsert) != 1 || delta.Upsert[0].Name != plugin.KeyShard("key-of-new") {
		t.Errorf("%d resources change, want only the key's shard", len(delta.Upsert))
	}
}

func TestNextWithin_ListenerHolds1000ClientCAsWithKeyShards(t *testing.T) {
	testmode.SkipIfShort(t)
	st := newStore(t)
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

func TestNext_SharedManagersAdmitWhatOnlySeparateOnesExceed(t *testing.T) {
	testmode.SkipIfShort(t)
	st := newStore(t)
	view, _ := st.commit(clientCASsls(1300))
	compiled, before, _ := compile.Full(view)
	_, after, problems := compiled.Next(st.commit(consumers(t, 200)))
	fits := func(d compile.Delta) bool {
		https := slices.IndexFunc(d.Upsert, func(r compile.Resource) bool {
			return r.TypeURL == wire.ListenerType && r.Name == compile.ListenerHTTPS
		})
		chains, _ := chainsForEnvoy(t, d.Upsert[https].Body, false)
		return len(chains) > 1
	}
	if len(problems) > 0 || !fits(before) || fits(after) {
		t.Errorf("problems %v; separate managers fit before: %t, after: %t", problems, fits(before), fits(after))
	}
}
