package state

import (
	"bytes"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/internal/rotation"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// replaceAuthority applies a rotation or a retirement.
func (s *State) replaceAuthority(ca *musterv1.ClusterAuthority) (*State, Result) {
	if s.Authority() == nil || ca.GetReplaces() != s.Authority().GetVersion() {
		return s, Result{Err: &InvalidError{"authority", "was changed by another call: check muster ca status"}}
	}
	ca.Replaces = 0
	return s.WithAuthority(ca).withTokens(s.tokensUnder(ca)), Result{}
}

// tokensUnder yields the join tokens that can still verify the servers once the cluster has ca.
func (s *State) tokensUnder(ca *musterv1.ClusterAuthority) iter.Seq[*musterv1.JoinToken] {
	return func(yield func(*musterv1.JoinToken) bool) {
		for t := range s.JoinTokens() {
			pin := t.GetAuthority()
			if s.Authority().GetVersion() == 0 { // tokens state no pin before the first change
				pin = rotation.Pin(s.Authority())
			}
			if ca.GetVersion() != 0 && !bytes.Equal(pin, t.GetAuthority()) {
				t = proto.CloneOf(t)
				t.Authority = pin
			}
			if rotation.Satisfies(ca, pin) && !yield(t) {
				return
			}
		}
	}
}

// withTokens returns the state with exactly these join tokens.
func (s *State) withTokens(tokens iter.Seq[*musterv1.JoinToken]) *State {
	txn := radix.New[*musterv1.JoinToken]().Txn()
	for t := range tokens {
		txn.Insert(t.GetSha256(), t)
	}
	next := *s
	next.joining.tokens = txn.Commit()
	return &next
}
