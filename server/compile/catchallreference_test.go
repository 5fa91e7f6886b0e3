package compile

import (
	"slices"

	"github.com/musterhq/muster/wire"
)

// ReferenceCatchAll builds the catch-all in one piece, however large it is.
func (c *Compiled) ReferenceCatchAll() []byte {
	t := c.txn(c.usage.view)
	return c.tree.undividedHost(commonRoutes{first: c.redirect, notFound: t.notFound()}).Body
}

// JoinedCatchAll returns the catch-all as Envoys get it.
func (c *Compiled) JoinedCatchAll() []byte {
	head, _, _ := wire.CutSeal(c.effective(catchAllKey()).Body)
	joined := slices.Clone(head)
	for _, part := range c.catchAllParts() {
		joined = append(joined, part.Body...)
	}
	return joined
}
