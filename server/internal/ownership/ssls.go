package ownership

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/raftstore/state"
)

// checkSsl refuses an ssl for a name that a protected one covers, because the more specific name decides which certificate is
// served and required. An ssl that was there first can still be renewed.
func (c *checker) checkSsl(change state.Change) {
	if len(namesOf(change.After)) == 0 || change.Urgent() {
		return
	}
	if i, covering := c.ssls().cover(change.After); covering != nil {
		c.refuse(change.Key, fmt.Sprintf("snis[%d]", i), "the name is covered by %s", covering, "remove it, and that certificate is served")
	}
}

// checkDefaultListener refuses own certificates for the listener https, which would stop serving the protected ones.
func (c *checker) checkDefaultListener(change state.Change) {
	ids := change.After.Resource.GetListener().GetSslIds()
	if change.Key.ID != "https" || len(ids) == 0 || slices.Equal(ids, resourceOf(change.Before).GetListener().GetSslIds()) {
		return
	}
	if served := first(slices.Values(c.protected()), func(e *state.Entry) bool { return len(namesOf(e)) > 0 }); served != nil {
		c.refuse(change.Key, "ssl_ids", "the default listener would no longer serve %s", served, "add a listener with another id")
	}
}

// serverNames has ssls by their names in lower case.
type serverNames map[string]*state.Entry

func serverNamesOf(ssls iter.Seq[*state.Entry]) serverNames {
	names := serverNames{}
	for e := range ssls {
		for _, name := range namesOf(e) {
			names[strings.ToLower(name)] = e
		}
	}
	return names
}

// cover returns the index of the first name of an ssl that one of the others covers, and that other ssl; nil if there is none.
func (n serverNames) cover(ssl *state.Entry) (int, *state.Entry) {
	for i, name := range namesOf(ssl) {
		for _, wider := range coveringNames(strings.ToLower(name)) {
			if n[wider] != nil {
				return i, n[wider]
			}
		}
	}
	return 0, nil
}

// namesOf returns the server names that an entry serves.
func namesOf(e *state.Entry) []string {
	if ssl := e.Resource.GetSsl(); ssl != nil && ssl.GetType() != "client" && (ssl.Status == nil || ssl.GetStatus() != 0) {
		return ssl.GetSnis()
	}
	return nil
}

// coveringNames returns a name and the wildcards above it. The default certificate `*` is only a fallback, and covers no other name.
func coveringNames(name string) []string {
	names := []string{name, strings.TrimRight(name, ".")}
	for i, r := range names[1] {
		if r == '.' {
			names = append(names, "*"+names[1][i:])
		}
	}
	return names
}
