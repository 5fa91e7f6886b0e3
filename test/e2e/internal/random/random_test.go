package random

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/internal/model"
)

func parse(t *testing.T, config string) *model.Model {
	t.Helper()
	m, err := model.Parse(config)
	if err != nil {
		t.Fatalf("%v\n%s", err, config)
	}
	return m
}

// The faulty data plane here is the model itself, without one plugin.
func TestRequests_ExposeEachLostPlugin(t *testing.T) {
	testmode.SkipIfShort(t)
	// Losing proxy-cache admits nothing.
	unnoticed := slices.DeleteFunc(model.Plugins(), func(name string) bool { return name == "proxy-cache" })
	for seed := uint64(1); seed <= 200 && len(unnoticed) > 0; seed++ {
		r := rand.New(rand.NewPCG(seed, 0))
		config := Config(r, Plugins())
		right := parse(t, config)
		requests := Requests(r, right)
		unnoticed = slices.DeleteFunc(unnoticed, func(plugin string) bool {
			faulty, judge := parse(t, WithoutPlugin(config, plugin)), right.NewJudge()
			limited := faulty.NewJudge() // applies the limits that remain
			return slices.ContainsFunc(requests, func(request model.Request) bool {
				d := faulty.Decide(request)[0]
				return limited.Admitted(request, d.Backend, d.Header) == nil && judge.Admitted(request, d.Backend, d.Header) != nil
			})
		})
	}
	if len(unnoticed) > 0 {
		t.Errorf("no request shows the loss of %v", unnoticed)
	}
}
