package compile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/internal/reduced"
)

// This file has what users' code needs beyond one object: the users of a custom plugin, and code beside global rules and consumers.

// Pseudo-variables of the index (established.go).
const (
	// codeOfRules lists the code of global rules. All routes depend on it, without an entry of their own.
	codeOfRules = "code"
	// seesResponses marks its entries that have a phase of the response.
	seesResponses = "responses"
	// readsNewPath marks those that read the path after proxy-rewrite.
	readsNewPath = "new-path"
	// localLimit lists the consumers with a limit that follows all code.
	localLimit = "local-limit"
)

// pluginsOfGroup returns a set as it compiles for a group. Plugins see only reduced objects: see inherited.go.
func pluginsOfGroup(s *plugin.Plugins, v state.View) *plugin.Plugins {
	return s.InGroup(func(key resource.Key) *musterv1.Resource {
		if e, found := v.Get(key); found {
			return reduced.Object(e.Served())
		}
		return nil
	})
}

// customPlugin delivers the source of a custom plugin, which may be nil, and compiles the objects that use or require it.
func (t *txn) customPlugin(key resource.Key, p *musterv1.CustomPlugin) {
	t.share(key, plugin.SourceOf(p))
	for pending := []resource.Key{key}; len(pending) > 0; pending = pending[1:] {
		for e := range t.view.Referrers(pending[0]) {
			if _, done := t.codeUsers[e.Key]; done {
				continue
			}
			t.codeUsers[e.Key] = struct{}{}
			if e.Key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN {
				pending = append(pending, e.Key)
			} else {
				t.object(e.Key)
			}
		}
	}
}

// isOfChangedCode reports whether a warning is about the use of a custom plugin that has changed.
func (t *txn) isOfChangedCode(w resource.Problem) bool {
	_, changed := t.changed[resource.CustomPluginKey(strings.TrimPrefix(w.Path, "plugins."))]
	return changed
}

// ofLibraries returns the problems of the custom plugins among some plugins, and of their libraries.
func (w *worker) ofLibraries(configs []plugin.Configured, problemsOf func(resource.Key) resource.Problems) (problems resource.Problems) {
	for _, c := range configs {
		if c.Disabled() {
			continue
		}
		for _, library := range w.plugins.Libraries(c.Name) {
			problems = append(problems, problemsOf(resource.CustomPluginKey(library.GetId()))...)
		}
	}
	return problems
}

// codeObstacles returns the obstacles of the custom plugins that a route uses.
func (w *worker) codeObstacles(service *musterv1.Service, route *musterv1.Route) resource.Problems {
	for range w.view.All(musterv1.Kind_KIND_CUSTOM_PLUGIN) { // groups without any do not list the route's plugins again
		return w.ofLibraries(pluginsOf(w.view, service, route), w.obstacles)
	}
	return nil
}

// compileGlobalCode compiles the one program of the global rules, whose plugins are given.
func (t *txn) compileGlobalCode(configs []plugin.Configured) *plugin.Output {
	output, problems := t.plugins.CompileRules(configs)
	t.problem(resource.Key{}, problems...)
	for e := range t.view.All(musterv1.Kind_KIND_GLOBAL_RULE) { // a warning concerns two plugins, which may be in different rules
		t.warn(e.Key, output.Warnings)
	}
	t.share(globalProgram(), output.Programs)
	return output
}

// globalProgram is the key under which the program of the global rules is kept.
func globalProgram() resource.Key { return resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE} }

// rulesWithCode returns the origins of that program.
func (t *txn) rulesWithCode() (rules []resource.Key) {
	for e := range t.view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		if slices.ContainsFunc(plugin.Enabled(e.Served().GetGlobalRule().GetPlugins()), t.plugins.IsCode) {
			rules = append(rules, e.Key)
		}
	}
	return rules
}

// codeEntries returns the index entries for a plugin of a global rule, if that is code.
func (t *txn) codeEntries(c plugin.Configured) []plugin.Part {
	if c.Disabled() || !t.plugins.IsCode(c.Name) {
		return nil
	}
	entry := func(variable string, more ...string) plugin.Part {
		content := strings.Join(append([]string{c.Origin.ID, c.Name}, more...), " ")
		return plugin.Part{Name: setsPart(c.Origin.Kind, variable), Unique: c.Name + " " + c.Origin.String(), Config: []byte(content)}
	}
	effects := slices.Concat(t.plugins.Sets(c), t.plugins.ContextFields(c))
	if t.plugins.SeesResponses(c) {
		effects = append(effects, seesResponses)
	}
	if t.plugins.MissesNewPath(c) {
		effects = append(effects, readsNewPath)
	}
	entries := []plugin.Part{entry(codeOfRules, effects...)}
	if t.plugins.RunsEarly(c) && t.plugins.Row(c).Phase == catalog.Access {
		entries = append(entries, entry(guardsOfRules))
	}
	return entries
}

// limitEntries returns the index entries for the local limits of a consumer.
func (t *txn) limitEntries(consumer resource.Key, configs []plugin.Configured) (parts []plugin.Part) {
	for _, c := range configs {
		if c.IsLocalLimit() {
			parts = append(parts, plugin.Part{Name: setsPart(consumer.Kind, localLimit+"/"+c.Name), Unique: consumer.ID, Config: []byte(consumer.ID)})
		}
	}
	return parts
}

// checkCode compares the order of the route's code with that of consumers' limits and of global code. It returns the route's index entries.
func (c *routeCompiler) checkCode(configs []plugin.Configured) (parts []plugin.Part) {
	for _, p := range configs {
		if !p.Disabled() && (p.Name == "response-rewrite" || p.RewritesPath() || c.plugins.IsCode(p.Name)) {
			c.warnOfGlobalCode(p)
		}
		for _, limit := range []string{"limit-count", "limit-req"} {
			if !c.plugins.PrecedesLimit(p, limit) {
				continue
			}
			variable := localLimit + "/" + limit
			parts = append(parts, plugin.Part{Name: readsPrefix + variable}, plugin.Part{Name: readsPrefix + plugin.Canonical("consumer_name")})
			if id := firstPart(c.index.Root(), setsPart(musterv1.Kind_KIND_CONSUMER, variable)); id != "" && c.knowsConsumers(configs) {
				c.problems = append(c.problems, resource.Problem{
					Object: p.Origin, Path: "plugins." + p.Name, Code: resource.CodeConflict, Hint: plugin.LocalLimitHint,
					Message: fmt.Sprintf("its access phase would run before the %s of consumer/%s; in APISIX it runs after", limit, id),
				})
			}
		}
	}
	return parts
}

// warnOfGlobalCode warns, at both plugins, where the code of a global rule and a plugin of the route work together otherwise than in APISIX.
func (c *routeCompiler) warnOfGlobalCode(p plugin.Configured) {
	for _, entry := range partsAt(c.index.Root(), "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, codeOfRules)+"\x00") {
		words := strings.Fields(string(entry.config))
		warn := func(message, hint string) {
			c.warn(p.Origin, "plugins."+p.Name, message, hint)
			c.warn(resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: words[0]}, "plugins."+words[1], message, hint)
		}
		if slices.Contains(words[2:], seesResponses) && (p.Name == "response-rewrite" || c.plugins.SeesResponses(p)) {
			warn(fmt.Sprintf("%s in a global rule sees the response after a route's %s; in APISIX it sees it before", words[1], p.Name), "")
		}
		if slices.Contains(words[2:], readsNewPath) && p.RewritesPath() {
			warn(plugin.OldPathOfRule(words[1]))
		}
		if field := c.plugins.ContextFields(p).Common(words[2:]); field != "" {
			warn(fmt.Sprintf("%s in a global rule does not share %s with a route's %s; in APISIX it does", words[1], field, p.Name), plugin.ContextHint)
		}
	}
}
