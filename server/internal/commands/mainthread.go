package commands

import (
	"github.com/prometheus/procfs"
)

// ticksPerSecond is the unit of CPU times in Linux's /proc (USER_HZ).
const ticksPerSecond = 100

// mainThreadCPUTime returns the CPU time of the process's main thread in seconds. ok is false if the system does not
// provide it. Event loops are not bound to that thread; eventloop_duration_sum in INFO reports their load.
func mainThreadCPUTime() (system, user float64, ok bool) {
	self, err := procfs.Self()
	if err != nil {
		return 0, 0, false
	}
	thread, err := self.Thread(self.PID)
	if err != nil {
		return 0, 0, false
	}
	stat, err := thread.Stat()
	return float64(stat.STime) / ticksPerSecond, float64(stat.UTime) / ticksPerSecond, err == nil
}
