package compile

import (
	"maps"
	"math/bits"
	"slices"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// variant is the route as some of its requests see it: those for which the filters of the
// same plugins hold.
type variant struct {
	output *plugin.Output
	list   []alternative
}

// maxFilters bounds the different filters of a route's plugins. Each doubles its variants.
const maxFilters = 3

// maxVariants bounds them where filters have alternatives.
const maxVariants = 64

// variants compiles the plugins for each set of filters that may hold together, larger sets
// first, so that the first variant that matches has all plugins that a request is to see. The
// first has all.
func (c *routeCompiler) variants(configs []plugin.Configured) []variant {
	configs = c.plugins.Parts(configs)
	var filters []plugin.Configured // the first plugin with each
	of := make([]int, len(configs)) // the filter of each plugin, from 1 on
	for i, p := range configs {
		if when := p.When(); p.Disabled() || len(when) == 1 && len(when[0]) == 0 {
			continue
		}
		at := slices.IndexFunc(filters, func(f plugin.Configured) bool { return f.SeenLike(p) })
		if at < 0 {
			at = len(filters)
			filters = append(filters, p)
		}
		of[i] = at + 1
	}
	if len(filters) > maxFilters {
		c.problem("plugins", resource.CodeUnsupported, "the plugins have more than three different filters", "use separate routes with their own vars")
		filters = nil
	}
	whens := make([][]*conditions, len(filters))
	for i, p := range filters {
		whens[i] = c.filter(p)
	}
	sets := make([]uint, 1<<len(filters))
	for i := range sets {
		sets[i] = uint(len(sets) - 1 - i)
	}
	slices.SortStableFunc(sets, func(a, b uint) int { return bits.OnesCount(b) - bits.OnesCount(a) })
	var out []variant
	var routes int64 // for each URI
	for _, set := range sets {
		var seen []plugin.Configured
		for j, p := range configs {
			if of[j] == 0 || set&(1<<(of[j]-1)) != 0 {
				seen = append(seen, p)
			}
		}
		output, problems := c.plugins.CompileRoute(c.serviceForPlugins(), c.route, seen)
		c.problems, c.programs = append(c.problems, problems...), append(c.programs, output.Programs...)
		c.announce(output)
		c.redirectEarly(output, seen)
		c.removeCredentials(output, seen)
		c.programs = append(c.programs, output.LimitBodies(c.bodyLimit, c.speaksGRPC())...)
		list := c.alternatives(output)
		combinations := [][]*conditions{nil}
		for k, when := range whens {
			if set&(1<<k) != 0 && len(combinations) <= maxVariants {
				combinations = withEach(combinations, when)
			}
		}
		if len(out)+len(combinations) > maxVariants {
			c.problem("plugins", resource.CodeUnsupported, "the plugins have too many alternatives in their vars", "use separate routes with their own vars")
			return append(out, variant{output: output, list: list})
		}
		routes += int64(len(combinations) * len(list))
		c.meter.expect(c.key, routeOverhead*routes)
		for _, when := range combinations {
			one := variant{output: output, list: slices.Clone(list)}
			for j := range one.list {
				one.list[j].when = slices.Concat(one.list[j].when, when)
			}
			out = append(out, one)
		}
	}
	return out
}

// redirectEarly keeps the plugins of APISIX's access phase from the requests that are redirected,
// which it does in the phase before. Otherwise forward-auth would send a request that came without
// TLS to its service.
func (c *routeCompiler) redirectEarly(output *plugin.Output, configs []plugin.Configured) {
	if len(output.Answers) == 0 {
		return
	}
	earlier := slices.DeleteFunc(slices.Clone(configs), func(p plugin.Configured) bool {
		// A computed path replaces the request's, from which the Location is made.
		return catalog.PluginNamed(p.Name).Phase == catalog.Access && !c.plugins.IsCode(p.Name) || p.Name == proxyRewrite && output.Rewrite.Computed
	})
	for i := range earlier {
		earlier[i].Redirected = true
	}
	early := output
	if len(earlier) < len(configs) || len(output.Programs) > 0 {
		early, _ = c.plugins.CompileRoute(c.serviceForPlugins(), c.route, earlier) // all of them were compiled for output
		c.programs = append(c.programs, early.Programs...)
		c.announce(early)
	}
	for i := range min(len(early.Answers), len(output.Answers)) {
		output.Answers[i].Filters = map[string]*anypb.Any{}
		maps.Copy(output.Answers[i].Filters, early.PerFilter)
		plugin.SkipServices(output.Answers[i].Filters)
	}
}

// withEach adds each of the conditions to each combination.
func withEach(combinations [][]*conditions, more []*conditions) [][]*conditions {
	var out [][]*conditions
	for _, all := range combinations {
		for _, one := range more {
			out = append(out, append(slices.Clip(all), one))
		}
	}
	return out
}

// filter translates the conditions of a plugin, of which one must hold.
func (c *routeCompiler) filter(p plugin.Configured) []*conditions {
	var out []*conditions
	for _, all := range p.When() {
		if len(out) > maxVariants {
			break // the route is refused
		}
		when := &conditions{}
		for _, vars := range all {
			c.when(when, vars.All, p.Origin, "plugins."+p.Name+"."+vars.Path)
		}
		out = append(out, when.each()...)
	}
	return out
}
