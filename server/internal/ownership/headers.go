package ownership

import (
	"fmt"
	"iter"
	"maps"
	"net/textproto"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// This file has the rule for the headers that an owner's global rule writes. It ignores the order of plugins, so that it is the same
// for requests and responses, and on every data plane.

// heldHeader is a write of a global rule that others must leave intact.
type heldHeader struct {
	plugin.HeaderWrite
	rule *state.Entry
}

func (h heldHeader) String() string {
	side := "request"
	if h.Response {
		side = "response"
	}
	return "the " + side + " header " + textproto.CanonicalMIMEHeaderKey(h.Name)
}

func heldHeaders(rules iter.Seq[*state.Entry]) (held []heldHeader) {
	for rule := range rules {
		for _, name := range slices.Sorted(enabledPlugins(rule)) {
			for _, w := range headerWrites(rule, name) {
				if !w.Incidental {
					held = append(held, heldHeader{w, rule})
				}
			}
		}
	}
	return held
}

// headerWrites returns the writes of one plugin of an entry, which may be nil. A secret can hold the name of a header.
func headerWrites(e *state.Entry, name string) []plugin.HeaderWrite {
	if !enables(e, name) {
		return nil
	}
	c := configured(e, name)
	c.Config = httpPlugins(e.Served())[name]
	return c.HeaderWrites()
}

// changedBy returns the first held header that a write changes, or nil.
func changedBy(held []heldHeader, w plugin.HeaderWrite) *heldHeader {
	private := w.Response && strings.HasPrefix(w.Name, wire.PrivateHeaderPrefix) // these carry the values of rules with vars
	for i := range held {
		if w.Changes(held[i].HeaderWrite) || (private && held[i].Response) {
			return &held[i]
		}
	}
	return nil
}

// checkHeaders refuses a new write of a header that a protected global rule holds. A plugin that has such a write can change in every
// other respect.
func (c *checker) checkHeaders(change state.Change) {
	if len(c.headers()) == 0 {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(pluginsOf(change.After))) {
		if !changesPlugin(change, name) {
			continue
		}
		had := map[plugin.HeaderWrite]bool{}
		for _, w := range headerWrites(change.Before, name) {
			had[withoutField(w)] = true
		}
		for _, w := range headerWrites(change.After, name) {
			held := changedBy(c.headers(), w)
			if held == nil || had[withoutField(w)] {
				continue
			}
			path, remedy := resource.FieldPath("plugins", name), ""
			if w.Field != "" { // otherwise only removing the plugin helps, which may be what protects the route
				path, remedy = path+"."+w.Field, "leave that header as it is"
			}
			c.refuse(change.Key, path, "changes "+strings.ReplaceAll(held.String(), "%", "%%")+", which %s controls", held.rule, remedy)
			break
		}
	}
}

// checkPrecedence refuses a global rule that would newly take a header from a protected one. Owners' rules go by name, so a
// write that [checker.checkHeaders] admits can still displace another.
func (c *checker) checkPrecedence() {
	isRule := func(change state.Change) bool { return change.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE }
	if len(c.problems) > 0 || !slices.ContainsFunc(c.Changes, isRule) || len(c.headers()) == 0 {
		return
	}
	had := compile.Overrides(c.Before)
	for _, o := range compile.Overrides(c.After) {
		loser, _ := c.After.Get(o.Loser.Rule)
		if o.OfHeader && o.Winner.Owner == c.Owner && c.protects(loser) && !slices.Contains(had, o) {
			c.refuse(o.Winner.Rule, o.Winner.Path, "changes "+strings.ReplaceAll(o.Subject, "%", "%%")+", which %s controls", loser, "leave that header as it is")
		}
	}
}

// withoutField makes a write equal to itself at another position in a list.
func withoutField(w plugin.HeaderWrite) plugin.HeaderWrite {
	w.Field = ""
	return w
}

// maxHeaderWriters bounds the objects that the warning for one header names.
const maxHeaderWriters = 20

// headerGaps warns of the plugins and the code of others that can change the headers of the owner's changed global rules.
func (g *gapFinder) headerGaps() {
	var rules []*state.Entry
	for _, change := range g.Changes {
		if change.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE && !g.isOthers(change.After) {
			rules = append(rules, change.After)
		}
	}
	held := heldHeaders(slices.Values(rules))
	if len(held) == 0 {
		return
	}
	writers := g.headerWriters(held)
	for _, h := range held {
		if names := writers[h.String()]; len(names) > 0 {
			if more := len(names) - maxHeaderWriters; more > 0 {
				names = append(names[:maxHeaderWriters:maxHeaderWriters], fmt.Sprintf("and %d more", more))
			}
			g.warn(h.rule.Key, fmt.Sprintf("these objects also change %s: %s", h, strings.Join(names, ", ")), "have their editors remove that change")
		}
	}
	rule := held[0].rule.Key
	if g.AllowsCode {
		g.warn(rule, "the Lua code of others can still change the headers of this owner's global rules",
			"`muster group quota "+g.Group+" --deny-code` refuses new and changed code, also the owner's")
	}
	set := pluginsIn(g.After)
	g.warnOfOthers(rule, "--deny-code does not stop the stored Lua code of these objects, which can change its headers", requestHandlers(g.After), func(e *state.Entry) bool {
		return slices.ContainsFunc(slices.Collect(enabledPlugins(e)), set.IsCode)
	})
}

// headerWriters returns the objects of others that change some held headers, by the String of the header.
func (g *gapFinder) headerWriters(held []heldHeader) map[string][]string {
	writers := map[string][]string{}
	for _, entries := range []iter.Seq[*state.Entry]{requestHandlers(g.After), consumersOf(g.After)} {
		for e := range filter(entries, g.isOthers) {
			changed := map[string]bool{}
			for name := range enabledPlugins(e) {
				for _, w := range headerWrites(e, name) {
					if h := changedBy(held, w); h != nil {
						changed[h.String()] = true
					}
				}
			}
			for header := range changed {
				writers[header] = append(writers[header], e.Key.String())
			}
		}
	}
	return writers
}
