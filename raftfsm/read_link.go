package raftfsm

import (
	"bufio"
	"io"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/reads"
)

const (
	// maxLinkBacklog limits the unsent bytes of a link. A link that exceeds it is closed.
	maxLinkBacklog = 2 * reads.MaxData
	// maxIdleLinkBuffer is the size of the largest buffer that a link keeps for reuse.
	maxIdleLinkBuffer = 16 << 10
	// linkFlushTimeout is how long a closing link may take to send its last messages.
	linkFlushTimeout = 20 * time.Millisecond
)

// readLink carries the messages of package reads between a follower and its leader, in order. Raft's transport would need
// a connection for each request in flight, and ten times the bytes.
type readLink struct {
	conn   io.ReadWriteCloser
	wake   chan struct{}
	closed chan struct{}
	once   sync.Once

	hasAnswers bool // answer was called since the last writeAnswers; it belongs to the reading goroutine

	// writeSlot is a semaphore that is held during a write. It guards the fields below.
	writeSlot chan struct{}
	spare     []byte // the buffer that replaces mu.unsent
	failed    bool   // a write has failed, and no message may follow the lost ones

	mu struct {
		lock.Leaf
		unsent []byte
	}
}

func newReadLink(conn io.ReadWriteCloser) *readLink {
	return &readLink{conn: conn, wake: make(chan struct{}, 1), closed: make(chan struct{}), writeSlot: make(chan struct{}, 1)}
}

// send queues a message. It never blocks.
func (l *readLink) send(m reads.Message) {
	l.queue(m)
	wakeUp(l.wake)
}

// sendIfIdle is send for a message that may be lost. It is dropped on a slow link, which it could otherwise overflow.
func (l *readLink) sendIfIdle(m reads.Message) {
	l.mu.Lock()
	isIdle := len(l.mu.unsent) < maxLinkBacklog/64
	l.mu.Unlock()
	if isIdle {
		l.send(m)
	}
}

// answer is send for the handler of incoming messages. The reading goroutine writes the answers itself, once it has handled all
// messages that have arrived. It does not read while that blocks, so only one end of a link may answer in this way.
func (l *readLink) answer(m reads.Message) {
	l.queue(m)
	l.hasAnswers = true
}

func (l *readLink) queue(m reads.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.closed: // no message may follow one that was dropped
		return
	default:
	}
	if len(l.mu.unsent) > maxLinkBacklog {
		l.close()
		return
	}
	l.mu.unsent = m.Append(l.mu.unsent)
}

// close makes run return. It never blocks.
func (l *readLink) close() { l.once.Do(func() { close(l.closed) }) }

// run sends the queued messages, and calls handle for each incoming one, until the link fails or is closed.
func (l *readLink) run(handle func(reads.Message)) {
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	flushed := make(chan struct{})
	goroutines.Go(func() {
		defer close(flushed)
		l.writeLoop()
	})
	goroutines.Go(func() {
		defer l.close()
		for r := bufio.NewReader(l.conn); ; {
			m, err := reads.ReadMessage(r)
			if err != nil {
				return
			}
			handle(m)
			if l.hasAnswers && r.Buffered() == 0 {
				l.writeAnswers()
			}
		}
	})
	<-l.closed
	select {
	case <-flushed:
	case <-time.After(linkFlushTimeout):
	}
	_ = l.conn.Close()
}

func (l *readLink) writeLoop() {
	for open := true; open; {
		select {
		case <-l.wake:
		case <-l.closed:
			open = false
		}
		l.writeSlot <- struct{}{}
		l.flush()
	}
}

// writeAnswers writes the queued messages on the reading goroutine, or leaves them to writeLoop if that is writing.
func (l *readLink) writeAnswers() {
	l.hasAnswers = false
	select {
	case l.writeSlot <- struct{}{}:
		l.flush()
	default:
		wakeUp(l.wake)
	}
}

// flush writes the queued messages, and releases writeSlot, which the caller has taken. An error closes the link.
func (l *readLink) flush() {
	defer func() { <-l.writeSlot }()
	l.mu.Lock()
	out := l.mu.unsent
	l.mu.unsent, l.spare = l.spare[:0], nil
	l.mu.Unlock()
	if len(out) > 0 && !l.failed {
		if _, err := l.conn.Write(out); err != nil {
			l.failed = true
			l.close()
		}
	}
	if cap(out) <= maxIdleLinkBuffer {
		l.spare = out
	}
}
