package transport

// This file has the accessors and shorthands that only tests use.

// Out returns the buffer to append output to, and schedules a flush at the end of the turn. The pointer is valid until
// the next call of any method.
func (c *Conn) Out() *[]byte {
	c.markDirty()
	return c.out.writableTail()
}
