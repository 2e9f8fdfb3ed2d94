package keyspace

// ReleaseSpillSpace returns the disk space of deleted spilled entries to the file system. Otherwise that space is freed
// only with the last spilled entry, which may be waiting for a checkpoint that needs the space.
func (ks *Keyspace) ReleaseSpillSpace() {
	for more := ks.front.HasSpill(); more; {
		ks.mu.Lock()
		more = ks.front.ReleaseSpillSpace()
		ks.mu.Unlock()
	}
}
