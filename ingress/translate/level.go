package translate

import (
	"math"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// has reports whether the group's level has a feature.
func (o Options) has(f level.Feature) bool { return o.Level == 0 || level.Level(o.Level).Has(f) }

// KeepFirst raises a closed route that has the highest priority of 32 bits to the highest that the group allows. Such
// a route stands for a wider path than its own, and must precede the routes of that path. r may be nil.
func (p *Plan) KeepFirst(r *musterv1.Route) {
	if resource.RoutePriority(r) == math.MaxInt32 && p.options.has(level.WidePriorities) {
		resource.SetRoutePriority(r, math.MaxInt64)
	}
}

// lacks returns the first part of an object that the group's level does not allow, empty if there is none.
func (o Options) lacks(r *musterv1.Resource) string {
	if o.Level == 0 {
		return ""
	}
	return level.Level(o.Level).Lacks(r)
}

// levelPlugins are the plugins that the routes of the group can have. With them package convert uses
// what an older level has for an annotation, if anything. Otherwise servers would refuse the route.
type levelPlugins struct{ Options }

func (p levelPlugins) Check(name string, where resource.Where, config *structpb.Struct) resource.Problems {
	problems := p.Plugins.Check(name, where, config)
	if where == resource.WhereGlobalRule && name == "redirect" && !p.has(level.GlobalRedirects) { // services get it instead
		return append(problems, resource.Problem{Code: resource.CodeUnsupported, Message: "needs feature " + level.GlobalRedirects.String()})
	}
	if where != resource.WhereRoute && where != resource.WhereService {
		return problems
	}
	route, has := routeResource(&musterv1.Route{Plugins: plugins{name: config}}), level.Level(p.Level)
	if path := p.lacks(route); path != "" {
		problems = append(problems, resource.Problem{
			Path: strings.TrimPrefix(strings.TrimPrefix(path, "route.plugins."+name), "."), Code: resource.CodeUnsupported,
			Message: "needs feature level " + level.Of(route, has).String() + ", and the group has level " + has.String(),
		})
	}
	return problems
}
