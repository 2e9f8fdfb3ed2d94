package keyspace

import "sync/atomic"

// Saving is the progress of the running checkpoint, or else of the last one.
type Saving struct {
	Running     bool
	Done, Total int64 // entries written, and entries that were dirty at the start
	Aside, Most int64 // bytes of old versions preserved for the checkpoint: current and peak
}

// checkpointProgress holds the counters behind Saving. They can be read without the lock.
type checkpointProgress struct{ done, total, aside, maxAside atomic.Int64 }

func (s *checkpointProgress) begin(total int64) {
	s.done.Store(0)
	s.total.Store(total)
	s.maxAside.Store(0)
}

// addStep records that a step of the walk wrote entries, with aside bytes of old versions preserved.
func (s *checkpointProgress) addStep(entries int, aside int64) {
	s.done.Add(int64(entries))
	s.aside.Store(aside)
	s.maxAside.Store(max(s.maxAside.Load(), aside))
}

// Saving returns the progress of the running checkpoint, or else of the last one.
func (ks *Keyspace) Saving() Saving {
	s := Saving{Running: ks.Checkpointing(), Done: ks.checkpointProgress.done.Load(), Total: ks.checkpointProgress.total.Load(), Most: ks.checkpointProgress.maxAside.Load()}
	if s.Running {
		s.Aside = ks.checkpointProgress.aside.Load()
	}
	return s
}
