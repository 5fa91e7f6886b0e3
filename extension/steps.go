package extension

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/musterhq/muster/wire"
)

// Step is what a configuration of a plugin does with requests. It is called concurrently.
type Step interface {
	// Request may change the request. If it returns a response, the client gets that, and no
	// later step runs. The response must be the request's own: others may change it.
	Request(ctx context.Context, r *Request) *Response
}

// Steps are those of one request, in order.
type Steps []rankedStep

type rankedStep struct {
	Step
	rank, instance int
}

// WithStep adds the step that an entry of a call's metadata names, if it names one. Authentication comes
// first, then the steps of global rules, then those of the route. The instances of a plugin run in their order.
func (h *Host) WithStep(steps Steps, key, id string) (Steps, error) {
	plugin, ofRoute := strings.CutPrefix(key, wire.RouteStep)
	if !ofRoute {
		var global bool
		if plugin, global = strings.CutPrefix(key, wire.GlobalStep); !global {
			return steps, nil
		}
	}
	plugin, instance := wire.CutInstance(plugin)
	rank, err := h.index(plugin)
	if err != nil {
		return nil, err
	}
	var step Step
	if find := h.plugins[rank].Step; find != nil {
		step = find(id)
	} else {
		step, _ = h.Recent(plugin, id).(Step)
	}
	if step == nil {
		return nil, fmt.Errorf("%s has no configuration for %s", plugin, id)
	}
	if !h.plugins[rank].Authenticates {
		rank += 2 * len(h.plugins)
	}
	if ofRoute {
		rank += len(h.plugins)
	}
	added := rankedStep{step, rank, instance}
	at, _ := slices.BinarySearchFunc(steps, added, func(a, b rankedStep) int { return cmp.Or(a.rank-b.rank, a.instance-b.instance) })
	return slices.Insert(steps, at, added), nil
}

// Run passes a request through the steps. It returns the answer of one of them, ready to be sent, or
// nil. Either way the caller must call r.Done in the end.
func (steps Steps) Run(ctx context.Context, r *Request) *Response {
	for _, s := range steps {
		if answer := s.Request(ctx, r); answer != nil {
			r.Respond(answer)
			var err error
			if answer.Body, err = answer.rewritten(answer.Body, true); err != nil {
				return Text(http.StatusInternalServerError, "")
			}
			return answer
		}
	}
	return nil
}
