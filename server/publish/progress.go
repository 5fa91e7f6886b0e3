package publish

import (
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/wire"
)

// Published reports whether every group of a state is served at its version in that state or a newer one,
// is withheld, or has been deleted since.
func (p *Publisher) Published(st *state.State) bool {
	now := p.cfg.Store.State()
	for _, g := range st.ChangedGroups(p.checked.Load()) {
		if g == nil {
			continue
		}
		current, ok := now.Group(g.ID())
		if !ok || current.ID() != g.ID() || Uncommitted(current) || p.Withheld(g.ID()) != "" {
			continue
		}
		if !p.servesVersionOf(g) && !p.servesVersionOf(current) {
			return false
		}
	}
	p.checked.Store(st)
	return true
}

func (p *Publisher) servesVersionOf(g *state.Group) bool {
	feed, err := p.hub.Subscribe(g.ID(), nil, func() {})
	if err != nil {
		return false
	}
	defer feed.Close()
	snap := feed.Current()
	return snap != nil && !snap.Version().Less(wire.Version{Epoch: g.Epoch(), Revision: g.Revision()})
}
