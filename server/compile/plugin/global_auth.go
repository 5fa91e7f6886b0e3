package plugin

import (
	"slices"

	"github.com/musterhq/muster/internal/catalog"
)

// CompetingAuthentication returns those plugins of global rules that configure the one filter which checks credentials.
// configs must be in the order of their rules. At most the last plugin of the result is enforced.
func (s *Plugins) CompetingAuthentication(configs []Configured) (competing []Configured) {
	for _, c := range configs {
		if !catalog.PluginNamed(c.Name).Is(catalog.Authenticates) {
			continue
		}
		out, _ := s.Compile(c.Origin, []Configured{c}) // an invalid plugin configures nothing
		switch {
		case !out.authenticates():
		case out.PerFilter[out.filter(keySourceFilter)].MessageIs(switchedOn()): // any other settings replace the filter's defaults
			competing = slices.Insert(competing, 0, c)
		default:
			competing = append(competing, c)
		}
	}
	return competing
}
