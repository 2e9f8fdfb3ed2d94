package store

import "github.com/larder-db/larder/internal/lock"

// A large pass takes seconds, so writers must not wait for its end. The store instead reports how far the collector lags behind the
// checkpoints, and its owner slows writes down. Only if that fails, as it may on a follower, do large passes exclude commits.

// MaxCollectionLag is the [Store.CollectionLag] from which checkpoints wait for garbage collection.
const MaxCollectionLag = 4

// collectorDebt counts the bytes that checkpoints have added to value files with too much garbage, less those that passes have freed.
type collectorDebt struct {
	mu struct {
		lock.Leaf
		bytes int64
		peak  int64 // bytes before the last pass
		step  int64 // the largest checkpoint or pass since bytes was 0
	}
}

// add records a checkpoint of the given size, in a store whose passes read passSize bytes.
func (d *collectorDebt) add(bytes, passSize int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.bytes += bytes
	d.mu.step = max(d.mu.step, bytes, passSize)
}

// pay records freed bytes. A surplus is not saved.
func (d *collectorDebt) pay(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.peak = d.mu.bytes
	if d.mu.bytes -= max(bytes, 0); d.mu.bytes <= 0 {
		d.mu.bytes, d.mu.peak, d.mu.step = 0, 0, 0
	}
}

// CollectionLag returns how far the garbage collection of value files is behind the checkpoints. The unit is the size of a checkpoint
// or of a pass, whichever is larger, so a collector that keeps up stays below about 1. growing reports whether the checkpoints since
// the last pass have added more than it freed.
func (s *Store) CollectionLag() (lag float64, growing bool) {
	d := &s.collector.debt
	d.mu.Lock()
	defer d.mu.Unlock()
	return float64(d.mu.bytes) / float64(max(d.mu.step, 1)), d.mu.bytes > d.mu.peak
}

// chargeCollector records a checkpoint that has added valueBytes to the value files.
func (s *Store) chargeCollector(valueBytes int64) {
	c := &s.collector
	c.checkpointBytes.Store(valueBytes)
	garbage, total := s.values.current.Load().garbage()
	lag, _ := s.CollectionLag() // estimates are not updated during a pass, so the share of garbage only seems to fall
	if (lag > 0 || float64(garbage) > c.maxGarbage()*float64(total-valueBytes)) && c.isActive() {
		c.debt.add(valueBytes, s.passSize(total))
	}
}
