package dataplane

import (
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

// closedVersion is the version of a closed virtual host. It equals that of no upstream's resource, so the
// next session gets the refused one again.
const closedVersion = "closed"

// closeRefusedHosts adds to followUp a closed virtual host for each that was refused in u and has no
// version in service. It is stored, replaced and removed like a last good version.
func (s *session) closeRefusedHosts(u, followUp *Update) {
	t := TypeUpdate{Upsert: map[string]*anypb.Any{}, Versions: map[string]string{}}
	var closed []*Resource
	for name := range s.refused[VirtualHostType] {
		body := wire.ClosedVirtualHost(u.Types[VirtualHostType].Upsert[name].GetValue())
		if _, serves := s.applied.Get(VirtualHostType, name); serves || body == nil {
			continue
		}
		t.Upsert[name], t.Versions[name] = &anypb.Any{TypeUrl: VirtualHostType, Value: body}, closedVersion
		closed = append(closed, &Resource{Name: name, Version: closedVersion, Body: t.Upsert[name]})
	}
	if len(closed) > 0 {
		followUp.Types[VirtualHostType], followUp.State = t, followUp.State.with(VirtualHostType, closed, nil)
	}
}
