package gateway

import (
	"strings"

	pluginsettings "github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/wire"
)

// subject is the objects that the labels of a series name. A label that is empty names none.
type subject struct {
	routeName
	consumer, node string
}

type routeName struct{ service, route string }

func subjectOf(labels, values []string) (s subject) {
	for i, label := range labels {
		switch label {
		case "service":
			s.service = values[i]
		case "route":
			s.route = values[i]
		case "consumer":
			s.consumer = values[i]
		case "node":
			s.node = values[i]
		}
	}
	return s
}

// subjects finds the routes of a table and their nodes.
type subjects struct {
	table    *table
	clusters map[routeName][]string        // each route is also under the names that a disabled label leaves
	nodes    map[routeName]map[string]bool // filled on demand
}

func newSubjects(t *table) *subjects {
	s := &subjects{table: t, clusters: map[routeName][]string{{}: nil}, nodes: map[routeName]map[string]bool{}}
	for _, rc := range t.routeConfigs {
		for _, v := range rc.inline {
			s.add(v)
		}
	}
	t.vhosts.Root().Walk(func(_ []byte, v *virtualHost) bool { s.add(v); return false })
	return s
}

func (s *subjects) add(v *virtualHost) {
	s.addRoutes(v.routes)
	if v.parts != nil {
		v.parts.byName.Root().Walk(func(_ []byte, p *routePart) bool { s.addRoutes(p.routes); return false })
	}
}

func (s *subjects) addRoutes(routes []*route) {
	for _, r := range routes {
		var clusters []string
		if r.forward != nil {
			clusters = append(clusters, r.forward.cluster)
			for _, w := range r.forward.weighted {
				clusters = append(clusters, w.name)
			}
		}
		service := r.metadata[wire.AboutRoute].GetFields()["service"].GetStringValue()
		for _, name := range []routeName{{service, r.name}, {service, ""}, {"", r.name}, {}} {
			s.clusters[name] = append(s.clusters[name], clusters...)
		}
	}
}

// has reports whether the route exists and can send requests to the node. An address that has passed
// to another service does not count.
func (s *subjects) has(of subject) bool {
	clusters, exists := s.clusters[of.routeName]
	if !exists || of.node == "" {
		return exists
	}
	if s.nodes[of.routeName] == nil {
		nodes, seen := map[string]bool{}, map[string]bool{}
		for _, name := range clusters {
			if c, found := s.table.clusters.Get([]byte(name)); found && !seen[name] {
				seen[name] = true
				c.mu.Lock()
				for _, e := range c.resolved {
					nodes[addrPortOf(e.address).Addr().String()] = true
				}
				c.mu.Unlock()
			}
		}
		s.nodes[of.routeName] = nodes
	}
	return s.nodes[of.routeName][of.node]
}

// consumersOf returns the usernames of the consumers that have credentials in a table.
func (g *Gateway) consumersOf(t *table) map[string]bool {
	names, seen := map[string]bool{}, map[*apiKeyFilter]bool{}
	var add func(httpFilter)
	add = func(f httpFilter) {
		switch f := f.(type) {
		case *apiKeyFilter:
			if seen[f] {
				return
			}
			seen[f] = true
			for _, client := range f.credentials {
				name, _, _ := strings.Cut(client, " ") // for jwt-auth, the key follows
				names[name] = true
			}
		case *matchedFilter:
			f.choice.eachFilter(add)
		}
	}
	for _, l := range t.listeners {
		if chain := l.anyChain(); chain != nil {
			for _, f := range chain.filters {
				add(f.filter)
			}
		}
	}
	t.extensions.Root().Walk(func(_ []byte, e *extensionConfig) bool { add(e.filter); return false })
	const hmacKeys = wire.CredentialSecrets + pluginsettings.HMACKeys + "/"
	t.secrets.Root().WalkPrefix([]byte(hmacKeys), func(name []byte, _ *secret) bool {
		if key, found := g.plugins.Recent(pluginsettings.HMACKeys, string(name[len(hmacKeys):])).(*pluginsettings.HMACKey); found {
			names[key.Consumer] = true
		}
		return false
	})
	return names
}

// eachFilter visits the filters that a choice holds itself.
func (c choice) eachFilter(visit func(httpFilter)) {
	visit(c.filter)
	if c.matcher == nil {
		return
	}
	for _, next := range c.matcher.exact {
		next.eachFilter(visit)
	}
	for _, b := range c.matcher.branches {
		b.choice.eachFilter(visit)
	}
	c.matcher.none.eachFilter(visit)
}
