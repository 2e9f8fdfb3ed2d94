package transport

import (
	"errors"
	"syscall"

	"github.com/larder-db/larder/internal/sys/nonblock"
)

// SendWatcher learns when a connection passes its output to the kernel. Its methods are called on the loop.
type SendWatcher interface {
	// AwaitsSend reports whether the output has a part that the watcher cares about. Otherwise it may be sent without notice.
	AwaitsSend() bool
	// BeforeSend is called just before the kernel may get all of the output from an offset on. If canCount is set, it may return a
	// receipt for the bytes that the kernel gets until AfterSend. With TLS, those are more than the output's.
	BeforeSend(offset uint64, canCount bool) *nonblock.Receipt
	// AfterSend reports that the output beyond an offset stays in the process until the next BeforeSend.
	AfterSend(offset uint64)
}

// countingLink is a link whose flush writes through Conn.receipt.
type countingLink interface{ usesReceipt() }

// WatchSends sets the connection's watcher. It is not told about the output of WriteNow.
func (c *Conn) WatchSends(w SendWatcher) { c.sendWatcher = w }

// OutputEnd returns the offset at which the output so far ends.
func (c *Conn) OutputEnd() uint64 { return c.sent + uint64(c.out.size()) }

func (c *Conn) isSendAwaited() bool { return c.sendWatcher != nil && c.sendWatcher.AwaitsSend() }

// flush is link.flush with calls of the watcher.
func (c *Conn) flush() (drained bool, err error) {
	if !c.isSendAwaited() {
		return c.link.flush(c)
	}
	end := c.OutputEnd()
	_, canCount := c.link.(countingLink)
	c.receipt = c.sendWatcher.BeforeSend(c.sent, canCount)
	drained, err = c.link.flush(c)
	c.receipt = nil
	if !errors.Is(err, syscall.EFAULT) { // see nonblock.Receipt.Write
		end = c.sent
	}
	c.sendWatcher.AfterSend(end)
	return drained, err
}
