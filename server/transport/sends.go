package transport

// SendWatcher learns when a connection passes its output to the kernel. Its methods are called on the loop.
type SendWatcher interface {
	// BeforeSend is called just before the kernel may get all of the output so far.
	BeforeSend()
	// AfterSend reports that the output beyond an offset stays in the process until the next BeforeSend.
	AfterSend(offset uint64)
}

// WatchSends sets the connection's watcher. It is not told about the output of WriteNow.
func (c *Conn) WatchSends(w SendWatcher) { c.sendWatcher = w }

// OutputEnd returns the offset at which the output so far ends.
func (c *Conn) OutputEnd() uint64 { return c.sent + uint64(c.out.size()) }

func (c *Conn) beforeSend() {
	if c.sendWatcher != nil {
		c.sendWatcher.BeforeSend()
	}
}

// flush is link.flush with calls of the watcher.
func (c *Conn) flush() (drained bool, err error) {
	c.beforeSend()
	drained, err = c.link.flush(c)
	if c.sendWatcher != nil {
		c.sendWatcher.AfterSend(c.sent)
	}
	return drained, err
}
