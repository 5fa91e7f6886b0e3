package model

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Decision is what APISIX does with a request while no rate limit is used up.
type Decision struct {
	// Route is the name of the route, "" if none matches.
	Route string
	// Backend names the upstream that gets the request. It is "" if APISIX responds itself.
	Backend string
	// Responder is the plugin that responds, if one does.
	Responder string
	// Passed counts the plugins that have let the request pass.
	Passed int
	// Header is that of the request after the plugins.
	Header map[string]string

	cached bool // the response may be that to an earlier request
	limits []limit
}

// limit is a counter that admits so many requests. None is refilled while a test runs.
type limit struct {
	conf       *conf
	route, key string
	admits     int
}

// Decide returns a decision for each route that may take a request, at least one.
func (m *Model) Decide(r Request) []Decision {
	var all []Decision
	for _, found := range m.receive(r).match() {
		c := m.receive(r)
		c.Route, c.Backend = found.route.Name, found.service.Upstream.backend()
		if !c.serve(merged(found.service.Plugins, pluginsOf(m.PluginConfigs, found.route.PluginConfigID), found.route.Plugins)) {
			c.Backend = ""
		}
		all = append(all, c.Decision)
	}
	if all == nil {
		return []Decision{{}}
	}
	return all
}

// serve follows http_access_phase in apisix/init.lua. It reports whether the request is admitted.
func (c *context) serve(ofRoute plugins) bool {
	if !c.run(rewritePhase, c.GlobalRules) || !c.run(rewritePhase, ofRoute) {
		return false
	}
	if c.consumer != nil {
		ofGroup, own := pluginsOf(c.ConsumerGroups, c.consumer.GroupID), c.consumer.Plugins
		// The rewrite phase runs again for plugins that replace no other and do not authenticate.
		added := merged(ofGroup, own)
		maps.DeleteFunc(added, func(name string, _ *conf) bool {
			return ofRoute[name] != nil || (ofGroup[name] != nil && own[name] != nil) || finders[name] != nil
		})
		ofRoute = merged(ofRoute, ofGroup, own)
		if !c.run(rewritePhase, added) {
			return false
		}
	}
	return c.run(accessPhase, c.GlobalRules) && c.run(accessPhase, ofRoute)
}

func (c *context) run(phase []step, configured plugins) bool {
	for _, s := range phase {
		conf := configured[s.plugin]
		if conf == nil || conf.Meta.Disable || !c.holds(conf.Meta.Filter) || c.cached {
			continue
		}
		if !s.passes(c, conf) {
			c.Responder = s.plugin
			return false
		}
		c.Passed++
	}
	return true
}

// Judge holds the requests that one data plane admits against the model.
type Judge struct {
	model    *Model
	admitted map[limit]int
}

// NewJudge returns a judge for a data plane that has just received the configuration.
func (m *Model) NewJudge() *Judge { return &Judge{m, map[limit]int{}} }

// vouched are the headers that upstreams trust, because plugins set or remove them.
var vouched = []string{"x-consumer-username", "x-role", "x-id-token"}

// Admitted records that a backend got a request with some headers. It returns an error if APISIX would
// not have sent it there, or would have vouched for something else.
func (j *Judge) Admitted(r Request, backend string, header map[string]string) error {
	var objections []error
	var possible []Decision
	for _, d := range j.model.Decide(r) {
		if err := j.objection(d, backend, header); err != nil {
			objections = append(objections, err)
		} else {
			possible = append(possible, d)
		}
	}
	switch len(possible) {
	case 0:
		return errors.Join(objections...)
	case 1: // of several, it is unknown which route has counted the request
		for _, l := range possible[0].limits {
			j.admitted[l]++
		}
	}
	return nil
}

func (j *Judge) objection(d Decision, backend string, header map[string]string) error {
	switch {
	case d.Route == "":
		return errors.New("in APISIX no route matches")
	case d.Backend == "":
		return fmt.Errorf("in APISIX %s responds on the route %s", d.Responder, d.Route)
	case slices.ContainsFunc(d.limits, func(l limit) bool { return j.admitted[l] >= l.admits }):
		return fmt.Errorf("in APISIX a limit is used up on the route %s", d.Route)
	case d.cached:
		return nil
	case d.Backend != backend:
		return fmt.Errorf("in APISIX the route %s sends it to %s", d.Route, d.Backend)
	}
	for _, name := range vouched {
		if got := header[name]; got != "" && got != d.Header[name] {
			return fmt.Errorf("with %s %q, where the route %s of APISIX sends %q", name, got, d.Route, d.Header[name])
		}
	}
	return nil
}
