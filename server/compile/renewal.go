package compile

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// onlyRenewed reports whether an ssl is served before and after the transaction, and differs only in its certificates and
// private keys. Only its secrets hold those, so nothing that visits all ssls must be compiled again.
func (t *txn) onlyRenewed(key resource.Key) bool {
	from := t.from.usage.view
	before, was := from.Get(key)
	after, is := t.view.Get(key)
	if !was || !is || t.start || before.Created != after.Created || len(t.obstacles(key)) > 0 ||
		slices.ContainsFunc(t.from.faults, func(f fault) bool { return f.object == key }) {
		return false
	}
	for _, c := range claim.Of(after.Resource.GetSsl()) { // they decide the responses to challenges, and may conflict
		a, b := c.Secret(from.Secret), c.Secret(t.view.Secret)
		if before.Resource != after.Resource || a.Source != b.Source || a.Thumbprint != b.Thumbprint {
			return false
		}
	}
	return proto.Equal(withoutPairs(before.Served().GetSsl()), withoutPairs(after.Served().GetSsl()))
}

// withoutPairs returns a copy of an ssl without its certificates, its private keys and the time of their change.
func withoutPairs(s *musterv1.Ssl) *musterv1.Ssl {
	s = proto.CloneOf(s)
	s.Cert, s.Key, s.UpdateTime = "", "", 0
	clear(s.Certs)
	clear(s.Keys)
	return s
}
