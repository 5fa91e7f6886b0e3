package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/catalog"
	plugins "github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/internal/model"
	"github.com/musterhq/muster/test/e2e/internal/random"
)

func TestCatalog_EachPluginIsImplementedAndTested(t *testing.T) {
	cases, err := behaviour.Load("behaviour/testdata")
	if err != nil {
		t.Fatal(err)
	}
	var configs strings.Builder
	for _, c := range cases {
		for _, config := range c.Configs {
			configs.WriteString(config)
		}
	}
	inCases := map[string]bool{}
	for _, key := range regexp.MustCompile(`[a-z-]+:`).FindAllString(configs.String(), -1) {
		inCases[strings.TrimSuffix(key, ":")] = true
	}
	defined := plugins.Set().Names()
	for _, name := range defined {
		if !catalog.PluginNamed(name).Present() {
			t.Errorf("%s is in plugin.All, but not present in internal/catalog", name)
		}
	}
	for _, p := range catalog.Plugins() {
		if !p.Present() {
			continue
		}
		if !slices.Contains(defined, p.Name) {
			t.Errorf("%s is not in plugin.All", p.Name)
		}
		// TestBehaviour runs each case on Envoy and on the embedded gateway, which rejects what it lacks.
		if !inCases[p.Name] {
			t.Errorf("no behaviour case shows that both data planes implement %s", p.Name)
		}
		if p.Is(catalog.Guard|catalog.MayGuard|catalog.Responds|catalog.Reroutes) && !slices.Contains(random.Plugins(), p.Name) {
			t.Errorf("%s can refuse or reroute requests: add a generator to internal/random/plugins.go", p.Name)
		}
		if catalog.IsGuard(p.Name) && !slices.Contains(model.Plugins(), p.Name) {
			t.Errorf("%s is a guard: add what APISIX does to internal/model/plugins.go", p.Name)
		}
	}
}
