package integration

import (
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// guidePort is the port of the server that the guide's programs use.
const guidePort = "7001"

// TestGuide runs the shell commands of the guide, from its first page to its last.
func TestGuide(t *testing.T) {
	long.Test(t, "waits for a failover, for a cluster to settle five times, and for automatic balancing")
	runPage(t, "guide/start.md", "guide/queue.md", "guide/cache.md", "guide/leaving-redis.md", "guide/production.md", "guide/failures.md",
		"guide/growing.md")
}

// TestGuideCache runs the program of docs/guide/cache.md, whose second call must find the value of the first.
func TestGuideCache(t *testing.T) {
	t.Parallel()
	python := pythonWithRedis(t)
	program := pageBlocks(t, "guide/cache.md", "python", 1)[0]
	program = strings.ReplaceAll(program, guidePort, strconv.Itoa(startLarder(t).Port))
	got, err := nodes.Run(exec.Command(python, "-c", program), toolTimeout)
	if want := "Ada\nAda\n"; err != nil || got != want {
		t.Errorf("the program exited with %v and printed %q, want %q", err, got, want)
	}
}
