package code

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
)

// freeGrowth is how many bytes body_filter can write for each byte that it gets. A data plane reads no more of a response while it
// cannot send, which bounds these. What code writes beyond them counts as memory, until more of the body has arrived.
const freeGrowth = 16

var errSurplus = fmt.Errorf("%w: body_filter writes more than %d times what it gets", lua.ErrMemory, freeGrowth)

// followBody has body_filter see the body of a response.
func (e *execution) followBody(ctx context.Context, resp *extension.Response) {
	inParts := e.Level.Has(level.BodyFilterParts)
	filter := func(part []byte, last bool) ([]byte, error) {
		part, ended, err := e.filterBody(ctx, part, last)
		if ended && !last && inParts {
			resp.EndBody()
		}
		return part, err
	}
	if inParts {
		resp.FilterParts(filter)
	} else {
		resp.FilterBody(!resp.HasEvents(), filter)
	}
}

// filterBody also reports whether the part is the last, or code has declared it so.
func (e *execution) filterBody(ctx context.Context, part []byte, last bool) (_ []byte, ended bool, _ error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.partLength = len(part)
	surplusBefore := e.surplus.bytes - freeGrowth*len(part)
	_, err := e.each(ctx, inPhase(luaapi.BodyFilter), func(s *state, p *luaapi.Plugin, _ luaapi.Phase) (_ bool, err error) {
		if part, err = s.FilterBody(p, part, last); err != nil {
			return false, err
		}
		last = last || s.BodyEnded()
		surplus := max(0, surplusBefore+len(part))
		if surplus > luaapi.RequestBytes {
			return false, errSurplus
		}
		return false, e.surplus.resize(surplus)
	})
	return part, last, err
}
