package server

import (
	"context"
	"time"

	"github.com/larder-db/larder/server/internal/platform/background"
)

// WithStartTimeout returns a context for a start that ends once timeout has passed without progress. The replay of a log counts as
// progress, however long it takes.
func WithStartTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return background.WithIdleTimeout(ctx, timeout)
}
