package node

import (
	"context"
	"math"
	"os"
	"time"

	"github.com/larder-db/larder/internal/sys/cgroup"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// sampleThrottling records the pauses that a CPU quota causes, for LATENCY DOCTOR. A quota can be set at any time.
func (n *Node) sampleThrottling(ctx context.Context) {
	if n.options.Files != nil || n.options.OneOfMany { // it has no process of its own
		return
	}
	root, total := os.DirFS("/"), time.Duration(0)
	sample := func() {
		if !math.IsInf(cgroup.CPUQuota(root), 1) { // the statistics cost more to read than the quota
			total = cgroup.ThrottledTime(root)
		} else { // a container may hide the quota of a parent
			total = max(total, cgroup.LocalThrottledTime(root))
		}
		n.waits.NoteThrottled(total, process.Uptime())
	}
	sample() // otherwise the pauses of the first interval would be missed
	for range background.Every(ctx, waits.ThrottlingInterval, nil) {
		sample()
	}
}
