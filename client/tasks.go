package client

import (
	"context"
	"sync"
	"sync/atomic"
)

// tasks is a group of goroutines. close waits for the running ones, and prevents new ones from starting.
type tasks struct {
	ctx     context.Context // cancelled by close
	cancel  context.CancelFunc
	running atomic.Int64 // number of goroutines, plus closingBit after close
	// closed when the last goroutine has left after close
	ended chan struct{}
	// closes ended
	once      sync.Once
	closeOnce sync.Once
}

const closingBit = 1 << 62

func newTasks() *tasks {
	ctx, cancel := context.WithCancel(context.Background())
	return &tasks{ctx: ctx, cancel: cancel, ended: make(chan struct{})}
}

// start runs run in a new goroutine. It returns false if the group is closed.
func (t *tasks) start(run func()) bool {
	return t.startDetachable(func(func()) { run() })
}

// startDetachable is like start, but run may call leave so that close no longer waits for it.
func (t *tasks) startDetachable(run func(leave func())) bool {
	if t.running.Add(1) > closingBit {
		t.leave()
		return false
	}
	go func() {
		var left atomic.Bool
		leave := func() {
			if !left.Swap(true) {
				t.leave()
			}
		}
		defer leave()
		run(leave)
	}()
	return true
}

// leave decrements the number of running goroutines. After close, the last call lets close return.
func (t *tasks) leave() {
	if t.running.Add(-1) == closingBit {
		t.once.Do(func() { close(t.ended) })
	}
}

// close cancels t.ctx and waits for the goroutines. It may be called more than once.
func (t *tasks) close() {
	t.closeOnce.Do(func() {
		t.running.Add(closingBit + 1)
		t.cancel()
		t.leave()
	})
	<-t.ended
}
