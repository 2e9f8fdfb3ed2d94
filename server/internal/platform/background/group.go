package background

import (
	"context"
	"sync"
)

// Group owns goroutines that end together. The zero value is ready to use.
type Group struct {
	sync.WaitGroup
	cancel context.CancelFunc
}

// Start runs each loop on its own goroutine, with a context that Cancel ends. It must be called at most once.
func (g *Group) Start(loops ...func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	g.cancel = cancel
	for _, loop := range loops {
		g.Go(func() { loop(ctx) })
	}
}

// Cancel tells the loops to end, and reports whether they had been started.
func (g *Group) Cancel() (started bool) {
	if g.cancel != nil {
		g.cancel()
	}
	return g.cancel != nil
}
