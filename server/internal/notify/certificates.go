package notify

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

const (
	// namesInterval is the time between two looks at a group's ACME names. A failure waits for the second look, so that names
	// which fail together share an event.
	namesInterval = 3 * time.Second
	// failureInterval is the least time between two events about a group's certificates.
	failureInterval = 5 * time.Minute
	// retryTime is how long a single failed attempt waits for the result of the next.
	retryTime = 2 * time.Minute
	// maxFailing bounds the names that the cursor remembers. Further ones are reported when there is room.
	maxFailing = 2048
)

type certificateFields struct {
	Name   string `json:"name"`
	Issuer string `json:"issuer"`
	Reason string `json:"reason"`
	// ExpiresAt is absent while a self-signed certificate is served.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
}

// readNames queues one event for the names that have begun to fail, and forgets those that are issued or no longer claimed.
// It reports whether the cursor needs a commit without an event.
func (o *outbox) readNames(g *state.Group, names []*musterv1.AcmeName, now time.Time) bool {
	reported := map[uint64]bool{}
	for _, key := range o.seen.GetFailingNames() {
		reported[key] = true
	}
	var lasting []uint64
	var begun []*musterv1.AcmeName
	retrying := map[uint64]time.Time{}
	for _, n := range names {
		switch key := nameKey(n); {
		case n.GetState() == musterv1.AcmeState_ACME_STATE_ISSUED:
		case reported[key]:
			lasting = append(lasting, key)
		case n.GetState() == musterv1.AcmeState_ACME_STATE_FAILING && n.GetFailures() == 1:
			if retrying[key] = cmp.Or(o.retrying[key], now); now.Sub(retrying[key]) >= retryTime {
				begun = append(begun, n)
			}
		case n.GetState() != musterv1.AcmeState_ACME_STATE_PENDING:
			begun = append(begun, n)
		}
	}
	begun = begun[:min(len(begun), max(maxFailing-len(lasting), 0))]
	due := o.failureNoticed && len(begun) > 0 && !now.Before(o.failuresDue)
	o.seen.FailingNames, o.retrying, o.failureNoticed = lasting, retrying, len(begun) > 0 && !due
	switch {
	case due:
		for _, n := range begun {
			o.seen.FailingNames = append(o.seen.FailingNames, nameKey(n))
		}
		o.failuresDue = now.Add(failureInterval)
		o.add(certificateEvent(g, begun, now))
	case len(lasting) == len(reported):
	case len(o.queue) > 0:
		o.queue[len(o.queue)-1].cursor.FailingNames = slices.Clone(lasting)
	default: // or the next leader would miss the name's next failure
		o.done = proto.CloneOf(o.seen)
		return true
	}
	return false
}

func nameKey(n *musterv1.AcmeName) uint64 {
	sum := sha256.Sum256(fmt.Appendln(nil, n.GetIssuer(), n.GetName()))
	return binary.BigEndian.Uint64(sum[:])
}

// certificateEvent describes at least one failing name.
func certificateEvent(g *state.Group, names []*musterv1.AcmeName, at time.Time) *event {
	// The times tell two failures of one name apart.
	first := names[0]
	e := newEvent(g, g.Epoch(), failing, fmt.Sprint(nameKey(first), len(names), first.GetExpiresAt().GetSeconds(), first.GetNextAttemptAt().GetSeconds()), at)
	e.FailingNames = len(names)
	lines := []string{fmt.Sprintf("Certificates of group `%s` cannot be obtained or renewed.", e.Group)}
	for _, n := range names[:min(len(names), maxListed)] {
		f, served := certificateFields{Name: n.GetName(), Issuer: n.GetIssuer(), Reason: cut(n.GetReason())}, "self-signed"
		if n.GetExpiresAt() != nil {
			f.ExpiresAt = n.GetExpiresAt().AsTime()
			served = "valid until " + f.ExpiresAt.Format(time.RFC3339)
		}
		e.Certificates = append(e.Certificates, f)
		lines = append(lines, fmt.Sprintf("%s%s (%s)%s", quoted("", f.Name), quoted(" at ", f.Issuer), served, quoted(": ", f.Reason)))
	}
	if more := len(names) - maxListed; more > 0 {
		lines = append(lines, fmt.Sprintf("And %d more.", more))
	}
	e.Text = strings.Join(append(lines, fmt.Sprintf("See `muster acme status -g %s`", e.Group)), "\n")
	return e
}
