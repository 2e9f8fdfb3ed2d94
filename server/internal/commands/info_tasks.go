package commands

import (
	"fmt"

	"github.com/larder-db/larder/server/internal/work"
)

// infoTaskStats writes the totals of each kind of background work.
func infoTaskStats(f *infoSnapshot, b *infoText) {
	for kind := range work.Kinds {
		s := f.host.Node.Scheduler().Stats(kind)
		fmt.Fprintf(b, "taskstat_%s:cpu_usec=%d,rest_usec=%d,bytes=%d,slices=%d,urgent_slices=%d\r\n",
			kind, s.CPU.Microseconds(), s.Rest.Microseconds(), s.Bytes, s.Slices, s.UrgentSlices)
	}
}
