package compile

import "bytes"

// WithBodies returns an equal compilation that uses the memory of the given bodies in place of its
// own, so that a caller who keeps copies does not hold them twice. Bodies that differ from those of c
// are ignored. The caller must not modify them.
func (c *Compiled) WithBodies(bodies map[Key][]byte) *Compiled {
	if len(bodies) == 0 {
		return c
	}
	out := c.out.Txn()
	for key, body := range bodies {
		at := outKey(key)
		if own, found := out.Get(at); found && bytes.Equal(own.Body, body) {
			shared := *own
			shared.Body = body
			out.Insert(at, &shared)
		}
	}
	next := *c
	next.out = out.Commit()
	return &next
}
