// Package process gives access to the resources that all nodes in a process share: clocks, memory and file descriptors.
package process

import "time"

var start = time.Now()

// Uptime returns the monotonic time since the process started.
func Uptime() time.Duration { return time.Since(start) }

// UptimeAt returns the Uptime at which time.Now has returned t.
func UptimeAt(t time.Time) time.Duration { return t.Sub(start) }
