package store

// Metrics describes a store for monitoring. Collecting the metrics holds Pebble's mutex for a few microseconds.
type Metrics struct {
	DiskBytes      int64 // all files: tables, value files, the MANIFEST and others
	Tables         int
	Sublevels      int   // of level 0; a lookup checks them in turn
	CompactionDebt int64 // bytes that compactions still have to rewrite
	Compactions    int64 // completed since Open
	Compacting     bool
	CacheBytes     int64 // of the block cache, which other stores may share
	FilterHits     int64 // reads that a bloom filter saved

	// TransientBytes is the part of DiskBytes that is freed without further work: the output of running compactions, and obsolete files.
	TransientBytes int64
	// GarbageBytes estimates the part of DiskBytes that Reclaim would free. It lags behind checkpoints. In the tables it
	// counts only deleted records: finding the overwritten ones takes Usage.
	GarbageBytes int64
	// OldestView identifies the oldest open view, which keeps deleted records on disk. It is 0 if no view is open.
	OldestView uint64
	// Level0Bytes is the size of the tables in level 0, which one compaction may rewrite together.
	Level0Bytes int64

	ValueFiles          int
	ValueBytes          int64 // of the value files that keys point to, garbage included
	ValueGarbageBytes   int64 // estimated part of ValueBytes that garbage collection can free; it is updated shortly after each checkpoint
	RecompressibleBytes int64 // live part of ValueBytes that Recompress would try; 0 while a view is open
	ObsoleteBytes       int64 // part of DiskBytes in value files that are removed as soon as no view or read needs them
	LiveBytes           int64 // the current tables and value files without GarbageBytes
	PendingBytes        int64 // of value files that are not committed yet; not part of DiskBytes
	Collections         int64 // passes of garbage collection since Open
	Collecting          bool  // the collector is estimating or collecting garbage

	// Totals since Open. BytesWritten over CheckpointedBytes is the store's write amplification.
	BytesWritten      int64 // to all files
	CheckpointedBytes int64 // of the keys and values that checkpoints have set
	CollectedBytes    int64 // part of BytesWritten that garbage collection wrote to value files
}

// CacheBytes returns Metrics().CacheBytes, without the cost and the locks of the other metrics.
func (s *Store) CacheBytes() int64 {
	if s.usable() != nil {
		return 0
	}
	return s.cache.pebble.BlockBytes()
}

// Metrics returns the store's metrics.
func (s *Store) Metrics() Metrics {
	if s.usable() != nil {
		return Metrics{}
	}
	p := s.db.Metrics()
	m := Metrics{
		DiskBytes:      int64(p.DiskSpaceUsage()) + s.fs.copyBytes.Load(),
		Sublevels:      int(p.Levels[0].Sublevels),
		CompactionDebt: int64(p.Compact.EstimatedDebt),
		Compactions:    p.Compact.Count,
		Compacting:     p.Compact.NumInProgress > 0,
		CacheBytes:     p.BlockCache.Size,
		FilterHits:     p.Filter.Hits,
	}
	m.TransientBytes = p.Compact.InProgressBytes + int64(p.Table.Local.ObsoleteSize+p.Table.Local.ZombieSize)
	m.GarbageBytes = int64(p.Table.Garbage.PointDeletionsBytesEstimate + p.Table.Garbage.RangeDeletionsBytesEstimate)
	m.Level0Bytes = p.Levels[0].TablesSize
	if p.Snapshots.Count > 0 {
		m.OldestView = uint64(p.Snapshots.EarliestSeqNum)
	}
	for _, level := range p.Levels {
		m.Tables += int(level.TablesCount)
		m.LiveBytes += level.TablesSize
	}
	s.addValueMetrics(&m)
	return m
}

func (s *Store) addValueMetrics(m *Metrics) {
	set, onDisk := s.values.current.Load(), s.values.diskBytes.Load()
	m.DiskBytes += onDisk
	m.ValueFiles, m.ValueBytes = len(set.files), set.bytes
	m.ValueGarbageBytes, _ = set.garbage()
	m.GarbageBytes += m.ValueGarbageBytes
	if m.OldestView == 0 {
		for _, f := range s.recompressibleFiles() {
			m.RecompressibleBytes += f.liveBytes()
		}
	}
	m.ObsoleteBytes = max(onDisk-set.bytes, 0)
	m.LiveBytes = max(m.LiveBytes+m.ValueBytes-m.GarbageBytes, 0)
	m.PendingBytes = s.values.pendingBytes.Load()
	m.TransientBytes += m.ObsoleteBytes
	m.Collections, m.Collecting = s.collector.passes.Load(), s.collector.isActive()
	m.BytesWritten = s.fs.written.Load()
	m.CheckpointedBytes = s.checkpointedBytes.Load()
	m.CollectedBytes = s.collector.copiedBytes.Load()
}

// HasValueFiles reports whether any value may be in a value file. It takes no lock.
func (s *Store) HasValueFiles() bool { return len(s.values.current.Load().files) > 0 }

// Sublevels returns the number of sublevels of level 0.
func (s *Store) Sublevels() int { return s.Metrics().Sublevels }

// Busy reports whether compactions are so far behind that the next checkpoint should wait. Ingestion itself never stalls.
func (s *Store) Busy() bool { return s.Sublevels() >= s.options.MaxSublevels }

// DiskUsage returns the total size of the store's files, in bytes.
func (s *Store) DiskUsage() int64 { return s.Metrics().DiskBytes }
