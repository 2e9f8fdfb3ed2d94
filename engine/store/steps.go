package store

import "runtime"

// Steps has a function for each activity of a store. The activity calls it every few dozen microseconds, with the bytes of
// files that it has read or written, if it counts them. The function may yield or sleep.
type Steps struct {
	Checkpoint func(bytes int)
	Compaction func(bytes int)
	Install    func(bytes int) // of another replica's data
	Repair     func(bytes int)
	// Collection is for the garbage collection of value files. awaited reports that a commit waits for it, or has passed it.
	Collection func(bytes int, awaited bool)
}

// steps returns o.Steps, or their equivalent for o.Yield and o.CheckpointYield.
func (o *Options) steps() Steps {
	if o.Steps.Checkpoint != nil {
		return o.Steps
	}
	yield, checkpointYield := o.Yield, o.CheckpointYield
	step := func(int) { yield() }
	return Steps{
		Checkpoint: func(int) { checkpointYield() },
		Compaction: step,
		Install:    step,
		Repair:     step,
		Collection: func(_ int, awaited bool) {
			if awaited {
				runtime.Gosched()
			} else {
				yield()
			}
		},
	}
}
