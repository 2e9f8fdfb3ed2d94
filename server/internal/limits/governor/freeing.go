package governor

import "time"

// FreeingWait limits how long the writes of a shard above its memory limit wait for flushed data to be freed. That takes
// milliseconds, unless a backup or a long script still reads the data.
type FreeingWait struct {
	since   time.Duration // 0 while no write waits
	expired bool
}

// Update reports whether the flushed data must count like any other. That then holds until it is freed, or the writes would wait
// again after each eviction.
func (w *FreeingWait) Update(now time.Duration, freeing, overLimit bool) (expired bool) {
	switch {
	case !freeing || !overLimit && !w.expired:
		*w = FreeingWait{}
	case w.since == 0:
		w.since = now
	default:
		w.expired = now-w.since > maxFreeingHold
	}
	return w.expired
}
