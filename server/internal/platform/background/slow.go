package background

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// SlowInterval is the time between the warnings about one long wait at startup.
const SlowInterval = 30 * time.Second

// LogIfSlow calls step, a part of the startup, and logs its activity every SlowInterval until it returns.
func LogIfSlow(log *slog.Logger, activity string, step func() error) error {
	ctx, stop := context.WithCancel(context.Background())
	var logging sync.WaitGroup
	defer logging.Wait()
	defer stop()
	begun := time.Now()
	logging.Go(func() {
		for range Every(ctx, SlowInterval, nil) {
			log.Warn("still starting: "+activity, "elapsed", time.Since(begun).Round(time.Second))
		}
	})
	return step()
}
