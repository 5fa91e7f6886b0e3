package plugin

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/pluginconfig"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// All code of a route is one configuration, a program, so that a request never mixes versions of it. The global rules have another.

// The filters of code. Each has a twin for global rules.
const (
	// codeFilter begins their names.
	codeFilter = "code-"
	// ownedRestrictions repeats the ip-restriction of owners' global rules, for requests that code would see first.
	ownedRestrictions = codeFilter + "restrictions"
	earlyCode         = codeFilter + "early"
	rewriteCode       = codeFilter + "rewrite"
	accessCode        = codeFilter + "access"
)

func codeFilters() []Filter {
	filters := []Filter{
		{Name: accessCode, Config: processor(), Before: ownRestrictions},
		{Name: GlobalPrefix + accessCode, Config: processor(), Before: GlobalPrefix + restrictions},
	}
	for _, prefix := range []string{"", GlobalPrefix} {
		filters = append(filters,
			Filter{Name: prefix + ownedRestrictions, Before: prefix + configNamesFilter},
			Filter{Name: prefix + earlyCode, Config: processor(), Before: prefix + configNamesFilter},
			Filter{Name: prefix + rewriteCode, Config: processor(), Before: prefix + "proxy-rewrite"},
		)
	}
	return filters
}

// isCodeFilter reports whether a filter or a shared configuration exists only for code.
func isCodeFilter(name string) bool {
	return strings.HasPrefix(strings.TrimPrefix(name, GlobalPrefix), codeFilter)
}

func ownedRestrictionResources() []Shared {
	none := func(bool) proto.Message { return &rbacv3.RBAC{} }
	return []Shared{{Name: ownedRestrictions, Config: none}, {Name: GlobalPrefix + ownedRestrictions, Config: none}}
}

// restrictCode has the policy of a global rule's ip-restriction precede all code, if the rule has an owner.
func (o *Output) restrictCode(name string, policy *rbacconfigv3.Policy) {
	if o.global() && owner.Of(o.set.object(o.object)) != "" {
		for _, filter := range []string{ownedRestrictions, GlobalPrefix + ownedRestrictions} {
			o.share(preFunction, filter, denyRules(map[string]*rbacconfigv3.Policy{name: policy}))
		}
	}
}

// CompileRules translates the code of all global rules. configs are all their plugins, each of which [Plugins.Compile] has checked.
func (s *Plugins) CompileRules(configs []Configured) (*Output, resource.Problems) {
	out := &Output{object: resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE}, configs: configs, set: s}
	return out, out.compileProgram()
}

// compileProgram has the object's requests pass its code, if it has any.
func (o *Output) compileProgram() (problems resource.Problems) {
	calls := o.set.callsOf(o.configs...)
	if len(calls) == 0 {
		return nil
	}
	for _, call := range calls {
		for _, other := range o.configs {
			problems = append(problems, o.compareOrders(call, other)...)
		}
	}
	program, configs := o.outline(calls)
	o.describeRoute(&program, calls, configs)
	o.warnOfScopes(configs)
	// The id changes with all that the route must agree with. Envoy has the previous route for a moment, and so needs the previous program.
	sum := sha256.Sum256(pluginconfig.Encode(program))
	id := program.Uses[0].Object + "/" + hex.EncodeToString(sum[:16])
	for i, c := range configs {
		o.set.complete(&program.Uses[i], c)
	}
	o.Programs = append(o.Programs, Delivered(codeconfig.Programs, id, program))
	o.callProgram(&program, id)
	return problems
}

// outline returns the program for some calls without sources and configurations, and the plugin of each use.
func (o *Output) outline(calls []codeCall) (p codeconfig.Program, configs []Configured) {
	p.Global, p.Level = o.global(), codeconfig.ProgramLevel
	for _, call := range calls {
		at := slices.IndexFunc(configs, func(c Configured) bool { return c.Name == call.Name })
		if at < 0 {
			facts := o.set.codeFacts(call.Configured)
			at, configs = len(configs), append(configs, call.Configured)
			p.Uses = append(p.Uses, codeconfig.Use{Plugin: call.Name, Object: call.Origin.String()})
			p.ReadsBody, p.SetsPath = p.ReadsBody || facts.ReadsBody, p.SetsPath || (facts.SetsPath && !call.Redirected)
		}
		p.Calls = append(p.Calls, codeconfig.Call{Use: at, Phase: call.phase, Place: call.place})
	}
	p.Places = slices.DeleteFunc(codeconfig.Places(), func(place codeconfig.Place) bool {
		return !slices.ContainsFunc(calls, func(call codeCall) bool {
			return call.place == place || (place == codeconfig.AfterLimits && !codeconfig.BeforeUpstream(call.phase))
		})
	})
	return p, configs
}

// complete adds the sources and the configuration to a use, and names its object as people do.
func (s *Plugins) complete(use *codeconfig.Use, c Configured) {
	use.Scope, use.Config = s.scopeOf(c), c.Config.AsMap()
	use.Phases, _ = s.timing(c)
	if object := s.object(c.Origin); object != nil {
		use.Object = display.Title(display.Key(object))
	}
	delete(use.Config, "_meta")
	if resource.IsInlineCode(c.Name) {
		delete(use.Config, "functions")
		delete(use.Config, resource.StateNamespace)
		use.Config["phase"] = use.Phases[0]
		for _, f := range s.inlineFunctions(c) {
			use.Functions = append(use.Functions, f.id)
		}
		return
	}
	use.Modules = map[string]codeconfig.Module{}
	for _, library := range s.Libraries(c.Name) {
		use.Modules[library.GetId()] = codeconfig.Module{Source: customID(library), Env: library.GetEnv()}
	}
}

// callProgram switches on the filters that a program needs.
func (o *Output) callProgram(p *codeconfig.Program, id string) {
	o.enabled = nil
	for _, place := range p.Places {
		filter, early := map[codeconfig.Place]string{
			codeconfig.BeforeAuthentication: earlyCode, codeconfig.AfterAuthentication: rewriteCode, codeconfig.BeforeRestrictions: accessCode,
		}[place]
		if !early {
			filter = wire.AccessFilter
		} else if o.global() || place != codeconfig.BeforeRestrictions {
			o.enable(ownedRestrictions, nil)
		}
		o.addStep(o.filter(filter), string(place), id, failClosed)
	}
	if p.SetsPath {
		o.Rewrite.ByCode = true
		o.addStep(wire.AccessFilter, codeconfig.PathStep, id, failClosed)
		o.PrivateHeaders = append(o.PrivateHeaders, codeconfig.PathHeader)
	}
	o.guardFilters = append(o.guardFilters, o.enabled...)
	o.requireState(o.guardKeys(&Plugin{}, o.enabled))
	if p.ReadsBody {
		o.bufferForCode()
	}
	o.passTokenClaims(p)
	var formats []string
	for _, name := range codeconfig.Variables() {
		formats = append(formats, catalog.VariableNamed(name).Format())
	}
	o.mutate(requestIDFilter, addition(codeconfig.VariablesHeader, strings.Join(formats, "\t"), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	o.NoteIDs()
	o.JudgedAs(o.object)
	o.PrivateHeaders = append(o.PrivateHeaders, codeconfig.VariablesHeader, p.StateHeader())
}
