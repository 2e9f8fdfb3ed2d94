package integration

import (
	"os"
	"path/filepath"
	"testing"
)

// Runs a program that uses rate-limiter-flexible with ioredis. LARDER_IOREDIS must name a directory with both libraries.
func TestRateLimiterFlexible(t *testing.T) {
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "rate-limiter-flexible")); err != nil {
		t.Skip("LARDER_IOREDIS does not name a directory with ioredis and rate-limiter-flexible")
	}
	t.Setenv("NODE_PATH", modules)
	if out, err := runTool("node", "testdata/rate_limiter_flexible.js", startLarder(t).Addr()); err != nil || out != "done\n" {
		t.Errorf("the program exited with %v and printed %q, want done", err, out)
	}
}
