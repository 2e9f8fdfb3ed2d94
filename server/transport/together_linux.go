package transport

import "golang.org/x/sys/unix"

// together batches the reads of a turn into one io_uring submission, and the writes of short replies into another. Each
// socket picks up its result when the loop processes it.
type together struct {
	ring     *ring
	sockets  []*socket // sockets of the queued operations
	received func(i int, result int32)
	sent     func(i int, result int32)
}

// A madeCall is the result of a batched operation that its socket has not processed yet.
type madeCall struct {
	made   bool
	result int32 // a length or a negated errno
}

// take returns the call's result, once.
func (m *madeCall) take() (n int, errno unix.Errno, ok bool) {
	if !m.made {
		return 0, 0, false
	}
	m.made = false
	if m.result < 0 {
		return 0, unix.Errno(-m.result), true
	}
	return int(m.result), 0, true
}

func newTogether() (*together, error) {
	r, err := newRing()
	if err != nil {
		return nil, err
	}
	t := &together{ring: r}
	t.received = func(i int, result int32) {
		s := t.sockets[i]
		s.received = madeCall{true, result}
		if result > 0 { // immediately: unblocking a client may run its parser before the socket is processed
			s.c.Parser.Wrote(int(result))
		}
	}
	t.sent = func(i int, result int32) { t.sockets[i].sent = madeCall{true, result} }
	return t, nil
}

// submit performs the queued operations. After an error the ring is unusable.
func (t *together) submit(done func(i int, result int32)) error {
	err := t.ring.submit(done)
	clear(t.sockets)
	t.sockets = t.sockets[:0]
	return err
}

// readAhead reads from readable sockets in one batch, up to the ring's capacity, and returns how many events it
// examined.
func (p *epoll) readAhead(events []unix.EpollEvent) int {
	t, looked := p.together, 0
	for ; looked < len(events) && !t.ring.full(); looked++ {
		ev := &events[looked]
		if ev.Events != unix.EPOLLIN || int(ev.Fd) >= len(p.pollees) {
			continue
		}
		if s, ok := p.pollees[ev.Fd].(*socket); ok && s.c.wantsData() {
			t.ring.add(ringRecv, s.sysfd, s.room(), len(t.sockets))
			t.sockets = append(t.sockets, s)
		}
	}
	p.call(t.received)
	return looked
}

// sendAhead writes the output of connections with short replies in one batch.
func (p *epoll) sendAhead(dirty []*Conn) {
	t := p.together
	if t == nil || len(dirty) < 2 {
		return
	}
	for _, c := range dirty {
		s, ok := c.link.(*socket)
		// The goroutine cannot be preempted during the system call, so limit the bytes to copy.
		if n := len(c.out.tail); !ok || c.closed || c.closing || len(c.out.chunks) > 0 || n == 0 || n > outChunk {
			continue
		}
		if t.ring.full() {
			break
		}
		t.ring.add(ringSend, s.sysfd, c.out.tail, len(t.sockets))
		t.sockets = append(t.sockets, s)
	}
	p.call(t.sent)
}

// call submits the queued operations. After an error it disables io_uring and reports the reason.
func (p *epoll) call(done func(i int, result int32)) {
	t := p.together
	if len(t.sockets) == 0 {
		return
	}
	if err := t.submit(done); err != nil {
		t.ring.close()
		p.together = nil
		p.single(err)
	}
}
