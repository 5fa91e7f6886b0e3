package handover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// checkInterval is how often a successor checks whether it can take over.
const checkInterval = 10 * time.Millisecond

// predecessor is the process that has started this one.
type predecessor struct {
	orders, reports *os.File
	receive         *json.Decoder
	status          servingStatus
}

// meetPredecessor reads the offer, and adds its sockets to s.
func meetPredecessor(s *sockets) (p *predecessor, err error) {
	p = &predecessor{}
	if p.orders, err = inherit(ordersFD, os.ModeNamedPipe); err != nil {
		return nil, err
	}
	if p.reports, err = inherit(reportsFD, os.ModeNamedPipe); err != nil {
		return nil, err
	}
	var o offer
	p.receive = json.NewDecoder(p.orders)
	if err := p.receive.Decode(&o); err != nil {
		return nil, fmt.Errorf("read from the running gateway: %w", err)
	}
	p.status = o.Status
	for i, address := range o.Addresses {
		if s.inherited[address], err = inherit(firstSocketFD+i, os.ModeSocket); err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (p *predecessor) tell(r report) error { return json.NewEncoder(p.reports).Encode(r) }

var errAbandoned = errors.New("the old process has ended before the handover")

// await returns nil when this process serves as well as its predecessor, and that has told it to take over.
func (p *predecessor) await(ctx context.Context, current func() servingStatus) error {
	defer context.AfterFunc(ctx, func() { closeAll(p.orders) })()
	for {
		err := current().shortfall(p.status)
		if errors.Is(err, errUnfit) {
			return err
		}
		if err == nil {
			break
		}
		if p.tell(report{Waiting: err.Error()}) != nil {
			return errAbandoned
		}
		if !sleep.For(ctx, checkInterval) {
			return ctx.Err()
		}
	}
	var accept bool
	if p.tell(report{Ready: true}) != nil || p.receive.Decode(&accept) != nil || !accept {
		return errAbandoned
	}
	closeAll(p.orders, p.reports)
	return nil
}
