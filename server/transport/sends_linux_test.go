package transport

import (
	"bytes"
	"io"
	"testing"

	"github.com/larder-db/larder/internal/sys/nonblock"
)

// sendLog is a SendWatcher that keeps the latest mark of each reply: u for unsent, d for in doubt, and s for sent.
type sendLog struct {
	t          *testing.T
	hasReceipt bool
	receipt    *nonblock.Receipt
	marks      []byte
	conditions map[uint64]uint64 // of the current call, by reply
}

func (l *sendLog) BeginSend() *nonblock.Receipt {
	if len(l.conditions) > 0 {
		l.t.Errorf("%d replies still depend on the receipt", len(l.conditions))
	}
	if l.hasReceipt {
		l.receipt = new(nonblock.Receipt)
	}
	return l.receipt
}

func (l *sendLog) MarkSending(reply, bytes uint64) { l.conditions[reply] = bytes }
func (l *sendLog) MarkUnsent(reply uint64)         { l.mark(reply, 'u') }
func (l *sendLog) MarkInDoubt(reply uint64)        { l.mark(reply, 'd') }
func (l *sendLog) MarkSent(reply uint64)           { l.mark(reply, 's') }

func (l *sendLog) mark(reply uint64, mark byte) {
	if needed, ok := l.conditions[reply]; ok && (l.receipt.Bytes() < needed) != (mark == 'u') {
		l.t.Errorf("reply %d is marked %c, but its receipt has %d of %d bytes", reply, mark, l.receipt.Bytes(), needed)
	}
	delete(l.conditions, reply)
	l.marks[reply] = mark
}

// The peer reads only after the connection was closed with a part of its output in the process.
func TestOnlyRepliesThatThePeerLacksAreUnsent(t *testing.T) {
	const total = 16 << 20 // more than the sockets hold
	for _, kind := range []string{"epoll", "unix", "tls"} {
		for _, c := range []struct {
			size       int
			hasReceipt bool
		}{{100, true}, {5000, false}, {100_000, true}} {
			h := newHouse(t, kind)
			peer := h.client()
			peer.send("PAUSE\r\n")
			peer.expect("+OK\r\n")
			conn := receive(t, "the connection", h.conns)
			log := &sendLog{t: t, hasReceipt: c.hasReceipt, marks: bytes.Repeat([]byte{'u'}, total/c.size), conditions: map[uint64]uint64{}}
			onLoop(t, conn, func() bool {
				reply := make([]byte, c.size)
				for i := range log.marks {
					conn.Write(reply)
					conn.WatchSend(log, uint64(i))
				}
				return true
			})
			waitFor(t, "a send", func() bool { return onLoop(t, conn, func() bool { return log.marks[0] != 'u' }) })
			onLoop(t, conn, func() bool { conn.Close(); return true })
			receive(t, "the end", h.reasons)
			readable, _ := io.Copy(io.Discard, peer.Conn) // it may end within a record
			if got, want := bytes.IndexByte(log.marks, 'u'), int(readable)/c.size; got != want {
				t.Errorf("%s, %+v: the first unsent reply is %d, want %d", kind, c, got, want)
			}
		}
	}
}
