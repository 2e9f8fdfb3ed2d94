package mux

import "github.com/larder-db/larder/internal/lock"

// maxUnprocessed is the number of received bytes beyond which the reader waits for the loop.
const maxUnprocessed = 512 << 10

// inputQueue holds the bytes that a link's reader has received for the loop.
type inputQueue struct {
	notify func()          // makes the loop call take
	taken  chan struct{}   // capacity 1
	done   <-chan struct{} // closed when the wire has ended

	mu struct {
		lock.Leaf
		bytes     []byte
		isPending bool // notify was called, and take was not
		err       error
	}
}

// add passes bytes to the loop, and waits while that is far behind.
func (q *inputQueue) add(p []byte) (consumed int, err error) {
	q.mu.Lock()
	q.mu.bytes = append(q.mu.bytes, p...)
	wasPending, isFull := q.mu.isPending, len(q.mu.bytes) > maxUnprocessed
	q.mu.isPending = true
	q.mu.Unlock()
	if !wasPending {
		q.notify()
	}
	if isFull {
		select {
		case <-q.taken:
		case <-q.done:
		}
	}
	return len(p), nil
}

// end passes the error that has ended the wire to the loop.
func (q *inputQueue) end(err error) {
	q.mu.Lock()
	q.mu.err = err
	q.mu.Unlock()
	q.notify()
}

// take exchanges the received bytes for an empty buffer. If err is not nil, no more will follow.
func (q *inputQueue) take(empty []byte) (input []byte, err error) {
	q.mu.Lock()
	input, err = q.mu.bytes, q.mu.err
	q.mu.bytes, q.mu.isPending = empty, false
	q.mu.Unlock()
	if len(input) > maxUnprocessed {
		select {
		case q.taken <- struct{}{}:
		default: // a signal is already pending
		}
	}
	return input, err
}
