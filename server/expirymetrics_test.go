package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/internal/expiry/expirymetrics"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

// hoursLeft lists what expires as `labels=hours`.
func hoursLeft(list func(expirymetrics.Add)) []string {
	var all []string
	list(func(p expiry.Period, values ...string) {
		if !p.End.IsZero() {
			all = append(all, fmt.Sprintf("%s=%.0f", strings.Join(values, "/"), time.Until(p.End).Hours()))
		}
	})
	slices.Sort(all)
	return all
}

func TestStoredCertificates_FollowChangesAndAreBounded(t *testing.T) {
	ca, st, stored := newAuthority(t), state.New(), &storedCertificates{}
	apply := func(cmd *musterv1.Command) {
		t.Helper()
		var res state.Result
		if st, res = st.Apply(cmd); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
	put := func(r *musterv1.Resource) {
		t.Helper()
		apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: r}}},
		}}})
	}
	ssl := func(id string, hours time.Duration) *musterv1.Resource {
		cert, key := ca.issueFor(hours * time.Hour)
		return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: id, Snis: []string{id + ".example.com"}, Cert: string(cert), Key: string(key)}}}
	}
	listed := func() []string { return hoursLeft(func(add expirymetrics.Add) { stored.list(add, st) }) }
	want := func(series ...string) {
		t.Helper()
		if got := listed(); !slices.Equal(got, series) {
			t.Errorf("got %v, want %v", got, series)
		}
	}
	apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
	put(ssl("a", 5))
	want("g/ssl/a=5")
	cert, _ := ca.issueFor(3 * time.Hour)
	put(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: "u", Tls: &musterv1.UpstreamTls{Ca: string(cert)}}}})
	want("g/ssl/a=5", "g/upstream/u=3")
	put(ssl("a", 9))
	disabled := ssl("off", 1)
	disabled.GetSsl().Status = proto.Int32(0)
	put(disabled)
	want("g/ssl/a=9", "g/upstream/u=3")
	for i := range 2 * storedLimit {
		put(ssl(fmt.Sprint("many", i), 100))
	}
	if got := listed(); len(got) != storedLimit || !slices.Contains(got, "g/upstream/u=3") {
		t.Errorf("the first %d to expire must be listed: %v", storedLimit, got)
	}
}

func TestExpiry_KeysHoldersAndCAs(t *testing.T) {
	now := time.Now()
	keys := auth.NewKeys(
		auth.Key{Name: "ci", Expires: now.Add(time.Hour)}, auth.Key{Name: "ci", Expires: now.Add(5 * time.Hour)},
		auth.Key{Name: "root"}, auth.Key{Name: "root", Expires: now.Add(time.Hour)}, auth.Key{Name: "dead", Expires: now.Add(-time.Hour)},
	)
	cert := &musterv1.ClientCertificate{NotBefore: timestamppb.New(now), NotAfter: timestamppb.New(now.Add(2 * time.Hour))}
	const role = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE
	_, _, caFile := newAuthority(t).files()
	got := hoursLeft(func(add expirymetrics.Add) {
		listAPIKeys(add, state.New(), keys, now)
		listHolders(add, []fleet.Holder{
			{Role: role, Group: "g", Connected: true, Certificate: cert}, {Role: role, Group: "h", Certificate: cert},
			{Role: role, Group: "scaled-in", Stopped: true, Certificate: cert}, {Role: role, Group: "plaintext", Connected: true},
		})
		listCAs(func(p expiry.Period, values ...string) { add(p, values[0]) }, "xds", caFile)
	})
	if want := []string{"ci=5", "g/data-plane/connected=2", "h/data-plane/offline=2", "xds=1"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestMetrics_CountersStartAtZero(t *testing.T) {
	srv, err := New(testConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = srv.Close() })
	families, err := srv.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	series := map[string]int{}
	for _, f := range families {
		series[f.GetName()] = len(f.GetMetric())
	}
	for _, name := range []string{"muster_xds_limit_refusals_total", "muster_xds_connections_ended_total"} {
		if series[name] == 0 {
			t.Errorf("%s is absent until its first increment", name)
		}
	}
}
