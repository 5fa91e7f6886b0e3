package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/chaos/oracle"
)

const (
	// probeGroup takes the writes that must succeed. Their content is not checked, so they may overlap freely.
	probeGroup = "probe"
	// probeInterval is the time between two of those writes at one server, and probeLimit how long one may take.
	probeInterval = 250 * time.Millisecond
	probeLimit    = 10 * time.Second
	// leastChecked is how long a fault lasts at least after its grace period.
	leastChecked = 5 * time.Second
)

// tolerance is what a lasting fault may do to the cluster; see oracle.Steady.
type tolerance struct {
	grace    time.Duration
	election bool
	// least, if set, makes the fault last at least so long.
	least time.Duration
	// cutOff is a member that the leader cannot reach. After grace, it has behindLimit to notice.
	cutOff *node
	// down is a member that the fault has stopped.
	down *node
	// also, if set, is a further condition that must hold throughout.
	also func(ctx context.Context) error
}

// endure injects a fault, and checks writes, terms and doctor until w.hold has passed. Doctor runs at the server
// that led before.
func (w *world) endure(ctx context.Context, t tolerance, inject func() error) error {
	leader, err := w.leader(ctx, healLimit)
	if err != nil {
		return err
	}
	servers := slices.DeleteFunc(w.members(), func(n *node) bool { return n == t.down })
	saw := oracle.Steady{
		Grace: t.grace, Election: t.election, Notice: 2*time.Second + w.network.roundTrips(10), Majority: len(w.members())/2 + 1,
		Terms: []oracle.Term{{Term: w.term(ctx)}},
	}
	long := max(w.hold, t.least, t.grace+leastChecked)
	if t.cutOff != nil {
		saw.Victim, saw.VictimGrace = t.cutOff.id, t.grace+behindLimit
		long = max(long, saw.VictimGrace+time.Second)
	}
	if err := inject(); err != nil {
		return err
	}
	began := time.Now()
	lasting, cancel := context.WithTimeout(ctx, long)
	defer cancel()
	var doctorErr, alsoErr error
	var wg sync.WaitGroup
	wg.Go(func() { saw.Writes = w.probeWrites(ctx, lasting, servers, began) })
	wg.Go(func() {
		for sleep.For(lasting, probeInterval) {
			if term := w.termOf(ctx, servers); term > 0 {
				saw.Terms = append(saw.Terms, oracle.Term{At: time.Since(began), Term: term})
			}
		}
	})
	wg.Go(func() {
		for doctorErr == nil && sleep.For(lasting, time.Second) {
			var d oracle.Diagnosis
			// The writes after a diagnosis decide whether it was right.
			if d, doctorErr = w.diagnose(ctx, leader, began); doctorErr == nil && lasting.Err() == nil {
				saw.Diagnoses = append(saw.Diagnoses, d)
			}
		}
	})
	for t.also != nil && alsoErr == nil && sleep.For(lasting, probeInterval) {
		alsoErr = t.also(ctx)
	}
	wg.Wait()
	broken := saw.Check()
	if err := errors.Join(alsoErr, doctorErr); err != nil {
		broken = append(broken, err.Error())
	}
	if len(broken) > 0 {
		return &violation{broken}
	}
	return nil
}

// probeWrites starts writes at each server until lasting ends, and returns them in order when all have ended.
func (w *world) probeWrites(ctx, lasting context.Context, servers []*node, began time.Time) []oracle.Write {
	var started []*oracle.Write
	var wg sync.WaitGroup
	for sleep.For(lasting, probeInterval) {
		for _, n := range servers {
			write := &oracle.Write{Server: n.id, Span: oracle.Span{From: time.Since(began)}}
			started = append(started, write)
			wg.Go(func() {
				ready := w.ready(ctx, n)
				write.Err = w.probeWrite(ctx, n)
				write.To = time.Since(began)
				write.Ready = ready && (write.Err == nil || w.ready(ctx, n))
			})
		}
	}
	wg.Wait()
	writes := make([]oracle.Write, len(started))
	for i, write := range started {
		writes[i] = *write
	}
	return writes
}

func (c *cluster) ready(ctx context.Context, n *node) bool {
	st, _ := c.status(ctx, n) // a server that does not respond is not ready
	return st.GetReady()
}

// probeWrite makes one small change at a server. Like the CLI it sends a request id, with which the server may
// repeat the write towards the leader.
func (c *cluster) probeWrite(ctx context.Context, n *node) error {
	id := fmt.Sprint(n.id, "-", c.now().Nanoseconds())
	return c.commit(ctx, n, probeLimit, &musterv1.CommitRequest{Group: probeGroup, RequestId: id, Changes: []*musterv1.Change{
		put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: n.id, Desc: id}}}),
	}})
}

// diagnose runs muster doctor at a server. It counts as failed only because of the servers, and not, for example,
// because of a data plane that an earlier fault removed.
func (c *cluster) diagnose(ctx context.Context, n *node, began time.Time) (d oracle.Diagnosis, err error) {
	d.From = time.Since(began)
	findings, err := c.doctor(ctx, n)
	d.To = time.Since(began)
	for _, f := range findings {
		if !f.passed() {
			d.Findings = append(d.Findings, f.String())
		}
		if f.failed() && (f.Check == "quorum" || f.Check == "servers") {
			d.Failed = true
		}
	}
	return d, err
}

// writeCosts are the durations of writes while there is no fault.
type writeCosts struct{ AtLeader, AtFollower []time.Duration }

// measureWrites times writes at all servers for two seconds, beside the usual load.
func (w *world) measureWrites(ctx context.Context, costs *writeCosts) error {
	leader, err := w.leader(ctx, healLimit)
	if err != nil {
		return err
	}
	lasting, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for _, write := range w.probeWrites(ctx, lasting, w.members(), time.Now()) {
		switch {
		case write.Err != nil:
			return violated("a write at %s failed without a fault: %v", write.Server, write.Err)
		case write.Server == leader.id:
			costs.AtLeader = append(costs.AtLeader, write.To-write.From)
		default:
			costs.AtFollower = append(costs.AtFollower, write.To-write.From)
		}
	}
	return nil
}
