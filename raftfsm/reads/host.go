package reads

// Host provides the side effects of reads, which belong at the leader.
type Host interface {
	// NeedsAllReads reports whether followers must forward their reads to this node while it leads. It must not block.
	NeedsAllReads() bool
	// NeedsAllWrites is NeedsAllReads for writes that change nothing.
	NeedsAllWrites() bool
	// CollectUsage starts or stops recording the keys that are read. It must not block.
	CollectUsage(on bool)
	// TakeUsage returns a report of at most MaxData bytes on the reads since the last call, or nil. It must not block.
	TakeUsage() []byte
	// ApplyUsage counts the reads in a follower's report as the leader's own.
	ApplyUsage(report []byte)
	// ApplySharedUses records the reads in a report that the leader has sent to its followers.
	ApplySharedUses(report []byte)
}
