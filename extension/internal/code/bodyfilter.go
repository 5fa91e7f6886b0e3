package code

import (
	"context"
	"fmt"
	"net/http"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
)

// A data plane reads no more of a response while it cannot send, which bounds the output of most code. So body_filter can add freeGrowth
// bytes for each that it gets, up to maxFreeGrowth for one read. The surplus counts as memory, until later reads make up for it.
const freeGrowth, maxFreeGrowth = 15, 1 << 20

var errSurplus = fmt.Errorf("%w: body_filter writes much more than it gets", lua.ErrMemory)

// bodyState is what an execution knows of the body of its response.
type bodyState struct {
	// partLength is that of the part that the code is getting.
	partLength int
	// read is the number of the current read, and growthLeft what it has left of maxFreeGrowth.
	read, growthLeft int
	surplus          reservation
}

// begin starts a part of a read, and returns how many bytes of output need no memory.
func (b *bodyState) begin(read, length int) (free int) {
	if read != b.read {
		b.read, b.growthLeft = read, maxFreeGrowth
	}
	growth := min(freeGrowth*length, b.growthLeft)
	b.partLength, b.growthLeft = length, b.growthLeft-growth
	return length + growth
}

// followBody has body_filter see the body of a response.
func (e *execution) followBody(ctx context.Context, resp *extension.Response) {
	inParts := e.Level != 0 // code in an old cache may rely on whole bodies
	headersOnly := e.request.clientMethod() == http.MethodHead || resp.Status == http.StatusNoContent || resp.Status == http.StatusNotModified
	filter := func(part []byte, last bool) ([]byte, error) {
		if headersOnly {
			return part, nil
		}
		part, ended, err := e.filterBody(ctx, resp.Reads(), part, last)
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
func (e *execution) filterBody(ctx context.Context, read int, part []byte, last bool) (_ []byte, ended bool, _ error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	surplusBefore := e.body.surplus.bytes - e.body.begin(read, len(part))
	_, err := e.each(ctx, inPhase(luaapi.BodyFilter), func(s *state, p *luaapi.Plugin, _ luaapi.Phase) (_ bool, err error) {
		if part, err = s.FilterBody(p, part, last); err != nil {
			return false, err
		}
		last = last || s.BodyEnded()
		surplus := max(0, surplusBefore+len(part))
		if surplus > luaapi.RequestBytes {
			return false, errSurplus
		}
		return false, e.body.surplus.resize(surplus)
	})
	return part, last, err
}
