package commands

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
)

// ticksPerSecond is the unit of CPU times in Linux's /proc (USER_HZ).
const ticksPerSecond = 100

// mainThreadCPUTime returns the CPU time of the process's main thread in seconds. ok is false if the system does not
// provide it. Event loops are not bound to that thread; eventloop_duration_sum in INFO reports their load.
func mainThreadCPUTime() (system, user float64, ok bool) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/stat", os.Getpid()))
	if err != nil {
		return 0, 0, false
	}
	fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:]) // skip the name, which may contain spaces
	if len(fields) < 13 {
		return 0, 0, false
	}
	ticks := func(b []byte) float64 {
		n, err := strconv.ParseFloat(string(b), 64)
		ok = ok && err == nil
		return n / ticksPerSecond
	}
	ok = true
	system, user = ticks(fields[12]), ticks(fields[11])
	return system, user, ok
}
