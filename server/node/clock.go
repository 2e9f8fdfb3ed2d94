package node

import "time"

// clockStart is the zero point of Monotonic.
var clockStart = time.Now()

// Monotonic returns the time since the process started. It costs half as much as time.Now.
func Monotonic() time.Duration { return time.Since(clockStart) }
