package transport

import "golang.org/x/sys/unix"

// ioBatcher batches the reads of a turn into one io_uring submission, and the writes of short replies into another. Each
// socket picks up its result when the loop processes it.
type ioBatcher struct {
	ring       *ring
	sockets    []*socket // sockets of the queued operations
	onReceived func(i int, result int32)
	onSent     func(i int, result int32)
}

// A batchResult is the result of a batched operation that its socket has not processed yet.
type batchResult struct {
	pending bool
	result  int32 // a length or a negated errno
}

// take returns and clears the pending result. ok is false if there is none.
func (m *batchResult) take() (n int, errno unix.Errno, ok bool) {
	if !m.pending {
		return 0, 0, false
	}
	m.pending = false
	if m.result < 0 {
		return 0, unix.Errno(-m.result), true
	}
	return int(m.result), 0, true
}

func newIOBatcher() (*ioBatcher, error) {
	r, err := newRing()
	if err != nil {
		return nil, err
	}
	t := &ioBatcher{ring: r}
	t.onReceived = func(i int, result int32) {
		s := t.sockets[i]
		s.received = batchResult{true, result}
		if result > 0 { // immediately: unblocking a client may run its parser before the socket is processed
			s.c.Parser.Wrote(int(result))
		}
	}
	t.onSent = func(i int, result int32) { t.sockets[i].sent = batchResult{true, result} }
	return t, nil
}

// submit performs the queued operations. After an error the ring is unusable.
func (t *ioBatcher) submit(done func(i int, result int32)) error {
	err := t.ring.submit(done)
	clear(t.sockets)
	t.sockets = t.sockets[:0]
	return err
}

// readBatch reads from readable sockets in one batch, up to the ring's capacity, and returns how many events it
// examined.
func (p *epoll) readBatch(events []unix.EpollEvent) int {
	t, examined := p.batcher, 0
	for ; examined < len(events) && !t.ring.full(); examined++ {
		ev := &events[examined]
		if ev.Events != unix.EPOLLIN || int(ev.Fd) >= len(p.handlers) {
			continue
		}
		if s, ok := p.handlers[ev.Fd].(*socket); ok && s.c.wantsData() {
			t.ring.add(ringRecv, s.sysfd, s.readBuffer(), len(t.sockets))
			t.sockets = append(t.sockets, s)
		}
	}
	p.submitBatch(t.onReceived)
	return examined
}

// sendBatch writes the output of connections with short replies in one batch.
func (p *epoll) sendBatch(dirty []*Conn) {
	t := p.batcher
	if t == nil || len(dirty) < 2 {
		return
	}
	for _, c := range dirty {
		s, ok := c.link.(*socket)
		// The goroutine cannot be preempted during the system call, so limit the bytes to copy.
		if n := len(c.out.tail); !ok || c.closed || c.closing || len(c.out.chunks) > 0 || n == 0 || n > outBufferSize {
			continue
		}
		if t.ring.full() {
			break
		}
		if len(c.watched) > 0 { // the results of a ring do not outlive the process
			continue
		}
		t.ring.add(ringSend, s.sysfd, c.out.tail, len(t.sockets))
		t.sockets = append(t.sockets, s)
	}
	p.submitBatch(t.onSent)
}

// submitBatch submits the queued operations. After an error it disables io_uring and reports the reason.
func (p *epoll) submitBatch(done func(i int, result int32)) {
	t := p.batcher
	if len(t.sockets) == 0 {
		return
	}
	if err := t.submit(done); err != nil {
		t.ring.close()
		p.batcher = nil
		p.onFallback(err)
	}
}
