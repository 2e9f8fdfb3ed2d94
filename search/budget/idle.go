package budget

import "container/list"

// Idle is a paused query, such as a cursor between two reads. A running query that lacks memory closes the idle queries
// of its pool, beginning with the one that has been idle for the longest time.
type Idle struct {
	// Close releases the query's memory. It is called at most once, on any goroutine, and without locks.
	Close func()

	// These fields are guarded by the pool's lock.
	element *list.Element
	ended   bool // Resume has been called, or Close is being called
}

// Park lets the pool close a query. It does nothing if Resume has been called.
func (p *Pool) Park(q *Idle) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !q.ended {
		q.element = p.idle.PushBack(q)
	}
}

// Resume undoes Park. It returns false if the pool has closed the query, or is closing it.
func (p *Pool) Resume(q *Idle) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.endLocked(q)
}

func (p *Pool) endLocked(q *Idle) bool {
	if q.ended {
		return false
	}
	if q.ended = true; q.element != nil {
		p.idle.Remove(q.element)
	}
	return true
}

// closeIdlest closes one idle query, and reports whether there was one.
func (p *Pool) closeIdlest() bool {
	p.mu.Lock()
	first := p.idle.Front()
	if first == nil {
		p.mu.Unlock()
		return false
	}
	q := first.Value.(*Idle)
	p.endLocked(q)
	p.mu.Unlock()
	q.Close()
	return true
}
