package node

import "time"

// maxStopCheckpoint is how long a node that stops continues with checkpoints. A checkpoint only shortens the next start: the log has all
// writes. Service managers kill a process that takes too long to stop, Docker after 10 s.
const maxStopCheckpoint = 3 * time.Second

// limitStop aborts compactions and garbage collection, and checkpoints too: at once, or after maxStopCheckpoint if save is set. The
// caller stops the timer.
func (n *Node) limitStop(save bool) *time.Timer {
	shards := n.Local()
	for _, sh := range shards {
		sh.Engine.Store().StopBackground()
	}
	delay := time.Duration(0)
	if save {
		delay = maxStopCheckpoint
	}
	return time.AfterFunc(delay, func() {
		for _, sh := range shards {
			sh.Group.StopCheckpoints()
		}
	})
}
