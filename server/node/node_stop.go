package node

import "time"

// maxStopCheckpoint is how long a stopping node spends on checkpoints. A checkpoint only shortens the next start, since
// the log has all writes, and service managers kill a process that is slow to stop (Docker after 10 s).
const maxStopCheckpoint = 3 * time.Second

// abortStoreWork aborts compactions and garbage collection immediately. It returns a timer that aborts checkpoints too:
// after maxStopCheckpoint if save is true, and otherwise at once. The caller stops the timer.
func (n *Node) abortStoreWork(save bool) *time.Timer {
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
