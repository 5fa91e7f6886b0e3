package compile

// ReferenceCatchAll builds the catch-all in one piece, however large it is.
func (c *Compiled) ReferenceCatchAll() []byte {
	t := c.txn(c.usage.view)
	return c.tree.undividedHost(commonRoutes{first: c.redirect, notFound: t.notFound()}).Body
}

// JoinedCatchAll returns the catch-all as Envoys get it.
func (c *Compiled) JoinedCatchAll() []byte { return c.undividedCatchAll().Body }
