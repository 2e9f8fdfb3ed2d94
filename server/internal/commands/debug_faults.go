package commands

import (
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// maxDiskStall limits DEBUG LARDER-DISK, in milliseconds. A shutdown may have to wait that long.
const maxDiskStall = 60_000

// debugDisk implements DEBUG LARDER-DISK milliseconds, which stalls the I/O of the log and the Raft votes.
func debugDisk(c session.Client, args [][]byte, w *resp.Writer) {
	ms, err := strconv.ParseInt(string(args[2]), 10, 64)
	if err != nil || ms < 0 || ms > maxDiskStall {
		w.Error("ERR value is not an integer or out of range")
		return
	}
	c.Host().Node.DiskStall.Set(time.Duration(ms) * time.Millisecond)
	w.Simple(reply.OK)
}

// Limits of DEBUG LARDER-CLOCK: a shift of one year, in milliseconds, and a rate between stopped and double speed, in
// ppm.
const (
	maxClockShift = int64(365 * 24 * time.Hour / time.Millisecond)
	maxClockSkew  = 1_000_000
)

// debugClock implements DEBUG LARDER-CLOCK shift-ms [skew-ppm], which shifts and skews the node's wall clock.
func debugClock(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) > 4 {
		debugUnknown(args, w)
		return
	}
	bounds, numbers := [2]int64{maxClockShift, maxClockSkew}, [2]int64{}
	for i, arg := range args[2:] {
		n, err := strconv.ParseInt(string(arg), 10, 64)
		if err != nil || n > bounds[i] || n < -bounds[i] {
			w.Error("ERR value is not an integer or out of range")
			return
		}
		numbers[i] = n
	}
	c.Host().Node.Wall.Set(time.Now(), time.Duration(numbers[0])*time.Millisecond, numbers[1])
	w.Simple(reply.OK)
}
