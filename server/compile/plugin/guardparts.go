package plugin

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/wire"
)

// The ECDS resources that say something about single consumers, by username.
const (
	ConsumerHeadersFilter = consumerHeadersFilter
	ConsumerGroupsFilter  = consumerGroupsFilter
	// OwnRestrictionsFilter has entries by names that those of ConsumerHeadersFilter contain.
	OwnRestrictionsFilter = ownRestrictions
)

// WriteGuardFilters writes the settings that the output's guards have given to filters.
func (o *Output) WriteGuardFilters(w io.Writer) {
	for _, name := range slices.Sorted(maps.Keys(o.PerFilter)) {
		if slices.Contains(o.guardFilters, name) {
			_, _ = fmt.Fprintf(w, "%s %x\n", name, o.PerFilter[name].GetValue()) // w is a hash
		}
	}
}

// ExternalGuard returns the guard whose configuration a resource holds under an object's key, so that it changes while the routes
// that name it stay the same. plugin is "" for other resources. global reports whether global rules use it.
func ExternalGuard(typeURL, name string) (plugin string, global bool) {
	if typeURL == wire.ExtensionConfigType {
		switch filter, global := strings.CutPrefix(name, GlobalPrefix); filter {
		case "openid-connect", LoginFilter:
			return "openid-connect", global
		case csrfKeyFilter:
			return "csrf", global
		}
		return "", false
	}
	rest, delivered := strings.CutPrefix(name, wire.ExtensionSecrets)
	plugin, id, _ := strings.Cut(rest, "/")
	builtIn := catalog.PluginNamed(plugin).Present() && catalog.IsGuard(plugin)
	if !delivered || (!builtIn && plugin != codeconfig.Programs) {
		return "", false
	}
	return plugin, strings.HasPrefix(id, "global_rule/")
}
