package session

import (
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// closeRefusedHosts returns the responses that give the client a closed virtual host for each refused one of
// which it has no version. Muster's own data planes do that themselves.
func (s *Session) closeRefusedHosts(t *typeState, refused []*snapshot.Resource) []response {
	if t.typeURL != wire.VirtualHostType || s.atomic || !s.client.Delta {
		return nil
	}
	var closed []*snapshot.Resource
	for _, r := range refused {
		if body := wire.ClosedVirtualHost(r.Body); body != nil && !s.lastGood(t, r).exists() {
			closed = append(closed, snapshot.NewResource(r.TypeURL, r.Name, wire.Version{}, body))
		}
	}
	return s.replacements(t, closed)
}
