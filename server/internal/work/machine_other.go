//go:build !linux

package work

import "time"

func threadTime() (thread int, used time.Duration) { return 0, 0 }

func cpuQuota() float64 { return 0 }

func yieldThread() {}

func processTime() time.Duration { return 0 }
