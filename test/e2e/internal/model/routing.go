package model

import (
	"math"
	"slices"
	"strings"
)

type match struct {
	service *service
	route   *route
}

// match returns the routes that may take the request. APISIX leaves open which of several does.
func (c *context) match() []match {
	var best []match
	var bestRank []int
	for i := range c.Services {
		s := &c.Services[i]
		for j := range s.Routes {
			r := &s.Routes[j]
			hosts := r.Hosts
			if hosts == nil {
				hosts = s.Hosts
			}
			rank := []int{c.hostRank(hosts), c.pathRank(r.URIs), r.Priority}
			if rank[0] < 0 || rank[1] < 0 || (r.Methods != nil && !slices.Contains(r.Methods, c.method)) ||
				(r.RemoteAddrs != nil && !inRanges(c.client, r.RemoteAddrs)) || !c.holds(r.Vars) {
				continue
			}
			switch slices.Compare(rank, bestRank) {
			case 1:
				best, bestRank = []match{{s, r}}, rank
			case 0:
				best = append(best, match{s, r})
			}
		}
	}
	return best
}

// hostRank is highest for the exact host, then the longest wildcard, then no hosts; -1 without a match.
func (c *context) hostRank(hosts []string) int {
	if hosts == nil {
		return 0
	}
	rank := -1
	for _, host := range hosts {
		if host == c.host {
			return math.MaxInt
		}
		if suffix, wildcard := strings.CutPrefix(host, "*"); wildcard && strings.HasSuffix(c.host, suffix) {
			rank = max(rank, len(host))
		}
	}
	return rank
}

// pathRank is highest for the exact path, then the longest text before a wildcard or parameter; -1
// without a match.
func (c *context) pathRank(uris []string) int {
	rank := -1
	for _, uri := range uris {
		literal := strings.IndexAny(uri, ":*")
		if literal < 0 && uri == c.uri {
			return math.MaxInt
		}
		if literal < 0 || !strings.HasPrefix(c.uri, uri[:literal]) {
			continue
		}
		pattern := c.regex(`:\w+`).ReplaceAllString(strings.ReplaceAll(uri, "*", ".*"), "[^/]+")
		if c.regex("^" + pattern + "$").MatchString(c.uri) {
			rank = max(rank, literal)
		}
	}
	return rank
}
