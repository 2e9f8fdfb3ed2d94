package keyspace

import (
	"maps"
	"math/bits"
	"time"

	"github.com/larder-db/larder/engine/front"
)

// ColdReadStats counts completed fills, and the synchronous loads of Apply. The latency of a fill includes the time spent waiting for a worker.
type ColdReadStats struct {
	Keys    int64         // fills of keys
	Reads   int64         // fills of keys and of nodes of large collections
	Latency time.Duration // sum over Reads

	Blocking  int64 // waits of Apply for the store; reads that are concurrent count as one
	Abandoned int64 // fills that were dropped because their clients had left

	// histogram has four buckets for each power of two of microseconds.
	histogram [4 * 26]int64
}

// record counts the fills of one batch, each with the given latency.
func (s *ColdReadStats) record(entries []coldEntry, latency time.Duration) {
	for i := range entries {
		if !entries[i].space.OfNodes() {
			s.Keys++
		}
	}
	s.Reads += int64(len(entries))
	s.Latency += time.Duration(len(entries)) * latency
	micros := uint64(max(latency.Microseconds(), 0))
	shift := max(bits.Len64(micros)-3, 0)
	s.histogram[min(4*shift+int(micros>>shift), len(s.histogram)-1)] += int64(len(entries))
}

// recordLoads counts n synchronous loads, which began together at the given time.
func (f *fillScheduler) recordLoads(sp *front.Space, n int, began time.Duration) {
	latency := f.now() - began
	f.mu.Lock()
	defer f.mu.Unlock()
	for range n {
		f.mu.stats.record([]coldEntry{{space: sp}}, latency)
	}
}

// HasWaited reports whether the transaction has waited for the store since the last CountWaits.
func (tx *Tx) HasWaited() bool { return tx.storeWaits > 0 }

// CountWaits adds those waits to the count of a command.
func (tx *Tx) CountWaits(command string) {
	f, n := &tx.ks.fills, int64(tx.storeWaits)
	tx.storeWaits = 0
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.waitsByCommand == nil {
		f.mu.waitsByCommand = map[string]int64{}
	}
	f.mu.waitsByCommand[command] += n
	f.mu.stats.Blocking += n
}

// BlockingReads returns the parts of ColdReadStats.Blocking by the name of the command.
func (ks *Keyspace) BlockingReads() map[string]int64 {
	ks.fills.mu.Lock()
	defer ks.fills.mu.Unlock()
	return maps.Clone(ks.fills.mu.waitsByCommand)
}

// Add adds the counts of another keyspace.
func (s *ColdReadStats) Add(other *ColdReadStats) {
	s.Keys += other.Keys
	s.Reads += other.Reads
	s.Latency += other.Latency
	s.Blocking += other.Blocking
	s.Abandoned += other.Abandoned
	for i, n := range other.histogram {
		s.histogram[i] += n
	}
}

// Percentile returns the p-th percentile of the latency, rounded up by at most 25%. It returns 0 if there were no
// reads.
func (s *ColdReadStats) Percentile(p float64) time.Duration {
	var count int64
	for i, n := range s.histogram {
		count += n
		if n > 0 && float64(count) >= p/100*float64(s.Reads) {
			shift := max(i/4-1, 0)
			return time.Duration((i-4*shift+1)<<shift) * time.Microsecond
		}
	}
	return 0
}

// ColdReads returns the statistics since Open or the last ResetColdReads.
func (ks *Keyspace) ColdReads() ColdReadStats {
	ks.fills.mu.Lock()
	defer ks.fills.mu.Unlock()
	return ks.fills.mu.stats
}

// ResetColdReads sets the counts to zero.
func (ks *Keyspace) ResetColdReads() {
	ks.fills.mu.Lock()
	defer ks.fills.mu.Unlock()
	ks.fills.mu.stats, ks.fills.mu.waitsByCommand = ColdReadStats{}, nil
}
