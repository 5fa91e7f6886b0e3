package publish

import (
	"time"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Cost returns a group's compiled size and compile time, or nil if it is not published.
func (p *Publisher) Cost(g *state.Group) *musterv1.GroupCost {
	compiled := p.Compiled(g.ID())
	if compiled == nil {
		return nil
	}
	var spent dto.Metric
	_ = p.metrics.compiling.WithLabelValues(g.ID()).Write(&spent) // a counter cannot fail
	return &musterv1.GroupCost{
		Group: g.ID(), CompiledBytes: compiled.Size(), CompiledLimitBytes: sizeLimit(g, compiled),
		CompileTime: durationpb.New(time.Duration(spent.GetCounter().GetValue() * float64(time.Second))),
	}
}
