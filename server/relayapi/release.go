package relayapi

import (
	"fmt"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

// How many refusals oldRelays remembers, and for how long.
const (
	maxRefusals = 4096
	refusalTTL  = time.Minute
)

// oldRelays refuses the relays and agents that are too old. They state their release only in reports, which follow
// the first response, and reconnect without a backoff after a stream that had one. So their next hellos are refused
// too. It is safe for concurrent use.
type oldRelays struct {
	refused *lru.Cache[relayBuild, releaseRefusal]
}

// relayBuild changes when the relay is upgraded.
type relayBuild struct{ id, version string }

func buildOf(hello *musterv1.RelayHello) relayBuild {
	return relayBuild{hello.GetRelay(), xds.Printable(hello.GetVersion(), maxRelayID)}
}

type releaseRefusal struct {
	err error
	at  time.Time
}

func newOldRelays() *oldRelays {
	refused, _ := lru.New[relayBuild, releaseRefusal](maxRefusals) // fails only for a size below 1
	return &oldRelays{refused}
}

// check returns a gRPC status if a report shows that its sender is too old.
func (o *oldRelays) check(hello *musterv1.RelayHello, report *musterv1.RelayReport) error {
	if report.GetBrief() || len(report.GetRelays()) == 0 {
		return nil
	}
	program := "relay"
	if hello.GetAgent() {
		program = "agent"
	}
	err := release.Check(fmt.Sprintf("%s %q", program, hello.GetRelay()), release.Number(report.GetRelays()[0].GetLevel())) // the sender is first
	if err != nil {
		err = status.Error(codes.FailedPrecondition, err.Error())
		o.refused.Add(buildOf(hello), releaseRefusal{err, time.Now()})
	}
	return err
}

// refusal returns the status with which check has lately refused the sender of a hello, or nil.
func (o *oldRelays) refusal(hello *musterv1.RelayHello) error {
	if r, found := o.refused.Get(buildOf(hello)); found && time.Since(r.at) < refusalTTL {
		return r.err
	}
	return nil
}
