package compile_test

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
)

// Most steps only renew a certificate. Some also change a name, a client CA or the number of pairs, or lose a secret.
func TestNext_RenewalsEqualFull(t *testing.T) {
	checkWorlds(t, func(t *testing.T, rt *rapid.T, w *world) {
		rarely := func(what string) bool { return rapid.IntRange(0, 5).Draw(rt, what) == 5 }
		for step := range rapid.IntRange(1, 10).Draw(rt, "steps") {
			r := certificate(rapid.SampledFrom([]string{"a", "b"}).Draw(rt, "id"), fmt.Sprint("cert-", step))
			s := r.GetSsl()
			if rarely("shared name") {
				s.Snis = append(s.Snis, "shared.example.com")
			}
			if rarely("client CA") {
				s.Client = &musterv1.SslClient{Ca: "ca"}
			}
			if rarely("second pair") {
				s.Certs, s.Keys = []string{"second"}, []string{"key"}
			}
			if rarely("missing secret") {
				s.Key = "$secret://vault/v/missing/key"
			}
			view, changes := w.store.commit([]*musterv1.Resource{r})
			w.step(rt, view, changes)
			w.equalsFull(rt, t)
		}
	})
}

func TestNext_RenewalCostsNothingForOtherCertificates(t *testing.T) {
	allocations := func(ssls int) float64 {
		st := newStore(t)
		var all []*musterv1.Resource
		for i := range ssls {
			all = append(all, certificate(fmt.Sprint("c", i), "old"))
		}
		view, _ := st.commit(all)
		compiled, _, _ := compile.Full(view)
		renewed := certificate("c0", "new")
		renewed.GetSsl().UpdateTime = 1
		view, changes := st.commit([]*musterv1.Resource{renewed})
		return testing.AllocsPerRun(3, func() { _, _, _ = compiled.Next(view, changes) })
	}
	if few, many := allocations(20), allocations(200); many > 1.5*few {
		t.Errorf("%.0f allocations among 200 certificates, and %.0f among 20", many, few)
	}
}
