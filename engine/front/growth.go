package front

// Growth has running totals of the changes in the size of the live data, in the front and the store together. An entry
// counts with its key, its value and its header. Only differences between two readings have a meaning.
type Growth struct {
	Added   int64 // bytes by which changes have enlarged the data
	Removed int64 // bytes by which changes have reduced it
	Dropped int64 // keys and nodes of dropped namespaces, whose bytes are unknown
}

// Net returns the bytes added minus the bytes removed.
func (g Growth) Net() int64 { return g.Added - g.Removed }

// Add records a change by the given bytes, which may be negative.
func (g *Growth) Add(bytes int64) {
	if bytes >= 0 {
		g.Added += bytes
	} else {
		g.Removed -= bytes
	}
}

// Growth returns the totals since the front was created.
func (f *Front) Growth() Growth { return f.growth }

// grow records a change in the size of a namespace's live data.
func (f *Front) grow(sp *Space, bytes int64) {
	sp.growth += bytes
	f.growth.Add(bytes)
}

// liveBytes returns the size with which a block of the namespace counts in Growth, or 0 for a tombstone. Every node counts
// with the long header, so that NodeDataBytes is exact.
func (sp *Space) liveBytes(tombstone bool, size int, long bool) int64 {
	switch {
	case tombstone:
		return 0
	case sp.nodes && !long:
		return int64(size) + longLengths
	}
	return int64(size)
}

// DataBytes returns the size with which an entry counts in Growth.
func DataBytes(key, value int, expire int64) int64 {
	n, _ := blockBytes(key, value, expire)
	return int64(n)
}

// NodeDataBytes returns the size with which the nodes of a collection count in Growth, given the size of their values.
func NodeDataBytes(nodes uint32, size int64) int64 {
	return size + int64(nodes)*(entryHeader+longLengths+NodeKeySize)
}

// NoteRemoved records the removal of data that the front has no entries for.
func (f *Front) NoteRemoved(sp *Space, bytes int64) { f.grow(sp, -bytes) }
