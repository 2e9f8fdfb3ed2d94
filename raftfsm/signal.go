package raftfsm

// wakeUp signals a buffered channel without blocking.
func wakeUp[T any](c chan T) {
	var signal T
	select {
	case c <- signal:
	default:
	}
}

// broadcast wakes all goroutines that wait for an event. A lock of its owner guards it. The zero value is ready to use.
type broadcast struct{ waiting chan struct{} }

// next returns a channel that the next notify closes.
func (b *broadcast) next() <-chan struct{} {
	if b.waiting == nil {
		b.waiting = make(chan struct{})
	}
	return b.waiting
}

func (b *broadcast) notify() {
	if b.waiting != nil {
		close(b.waiting)
		b.waiting = nil
	}
}
