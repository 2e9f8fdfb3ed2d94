package governor

import "time"

// Watermarks of the disk usage, in ascending order. diskLow and diskTarget apply to the live data and the log, and the
// others include garbage.

// diskCrowded returns the usage above which stores compact in small steps.
func diskCrowded(bound int64) int64 { return bound - bound/4 }

// diskLow returns the low watermark, at which eviction starts.
func diskLow(bound int64) int64 { return bound - bound/64*8 }

// diskTarget returns the size that eviction does not let the live data and the log exceed.
func diskTarget(bound int64) int64 { return bound - bound/64*7 }

// diskCompact returns the usage above which a node that may evict keys frees garbage.
func diskCompact(bound int64) int64 { return bound - bound/64*6 }

// diskHigh returns the high watermark, above which every node frees garbage, and writes are slowed down.
func diskHigh(bound int64) int64 { return bound - bound/64*3 }

// diskOvershoot returns the usage up to which a cache accepts writes, at the lowest rate. The steps that free its garbage
// sometimes wait for a large compaction, and writes would otherwise stop for as long. Only above it can a lack of
// progress lead to refusals.
func diskOvershoot(bound int64) int64 { return bound + bound/16 }

// maxFreeingHold is how long writes wait for the memory of flushed data.
const maxFreeingHold = 10 * time.Second

// At the bound.
const (
	maxDiskHold     = 10 * time.Second // how long writes wait without progress
	progressDivisor = 256              // of the bound; smaller changes of the usage are ignored
	// peakWindow is how long after writes began to wait a new peak of the usage is recorded. Without a limit, writes would
	// wait for as long as the replicas of other shards keep growing.
	peakWindow       = time.Minute
	diskDrainDivisor = 16 // of the bound, for the data that draining a queue may add

	minVictimsDivisor = 16 // of the bound; with less evictable data, a shard that has none does not wait for the others
)

// Observing the disk.
const (
	minDiskPoll = 20 * time.Millisecond
	MaxDiskPoll = time.Second
	maxFillRate = 1 << 30 // bytes per second by which disk usage is assumed to grow between two polls

	fastFreeSpacePoll = 50 * time.Millisecond // if less than plentyOfSpace is free
	plentyOfSpace     = 2 << 30
)

// Eviction.
const (
	// Shares of the stored bytes among which the hand chooses. A larger share makes the compaction of tables cheaper. A
	// smaller one empties the oldest value files sooner.
	TableVictimShare = 1.0 / 8
	valueVictimShare = 1.0 / 24

	// maxUnconfirmedShare is the share of a store that may be evicted before a checkpoint shows the effect, because the
	// size of keys on disk is an estimate.
	maxUnconfirmedShare = 1.0 / 6

	logMemory = time.Minute // time constant with which the allowance for the log follows a log that shrinks
)

// Freeing garbage far from any limit.
const (
	minGarbage     = 4 << 20 // a store with less is not compacted
	minIdleGarbage = 1 << 20 // the same on an idle node

	// Shares of garbage that remain in value files.
	busyGarbage = 0.15
	idleGarbage = 0.05

	recompressionDivisor = 3 // of the size of value files without a shared dictionary; about so much is freed by using it

	// Ordinary compactions bound the space of overwritten records, and a small store collects many with each checkpoint. So a
	// busy node rests for this long, and for so many times the duration of a compaction, before they justify another one.
	minOverwriteRest    = time.Minute
	overwriteRestFactor = 50

	idleLogTime  = 15 * time.Second // a log that grows by less than idleLogBytes in this time is idle
	idleLogBytes = 64 << 10
	smallSegment = 1 << 20 // size of the segment that aof.Log.Shrink switches to
)

// The size of the log's segments follows the load (log_load.go).
const (
	minLoadSegment      = 4 << 20
	storeSegmentDivisor = 32              // of the stores' size
	minSegmentTime      = 2 * time.Second // that a segment lasts at the peak rate
	peakRateMemory      = time.Minute     // time constant of that peak

	// Spare and preallocated space does not count here, because it grows with the segments.
	usedSegmentDivisor = 4                // of the peak of the log's records
	peakUsedMemory     = 10 * time.Minute // time constant of that peak, which must last from one checkpoint to the next
)

// Freeing garbage near the bound.
const (
	// One step compacts at most 1/stepDivisor of the bound, because its output needs that much additional space.
	stepDivisor  = 14
	maxStepBytes = 1 << 30

	// garbageDivisor gives the share of the bound in garbage, or in writes that may have created garbage, that justifies
	// compactions of ranges that have no known deletions.
	garbageDivisor = 32

	// Shares of garbage that remain in value files. Evicting a few more keys is cheaper than rewriting nearly full files.
	cacheValueGarbage = 1.0 / 16
	otherValueGarbage = 1.0 / 64

	// checkpointBackoff is the least time between two checkpoints that only look for garbage.
	checkpointBackoff = 500 * time.Millisecond
)

// Freeing garbage on a full file system.
const (
	RecoveryGarbage    = 1.0 / 32 // share of garbage that remains
	minRecoveryGarbage = 64 << 10 // tables with less are not compacted
)

// On a small disk, or with a small maxdisk, the log is smaller than configured, because it would leave no room for
// data. Unless noted, the divisors apply to the smaller of the two sizes.
const (
	segmentDivisor     = 128 // for one log segment
	lowDiskLogDivisor  = 64  // for entries that are not archived yet, when the disk is nearly full
	replayLogDivisor   = 32  // for the entries since the last checkpoint
	retainedLogDivisor = 16  // for entries that followers may still need
	pinnedLogDivisor   = 8   // for the segments that a quiet shard's last entries keep on disk, and for entries that are not archived yet
	maxLogDivisor      = 4   // of the bound, for the whole log, and for the entries that follow a snapshot or backup in progress

	pinnedFactor       = 4       // times checkpoint-log-bytes that a quiet shard's last entries may keep on a large disk
	maxUnarchivedBytes = 4 << 30 // of a shard's log, while uploads fail
	minLogBytes        = 1 << 20
	minLogSegment      = 256 << 10

	storeTableDivisor = 64 // for one table of a store; a compaction needs room for several
	minStoreTable     = 1 << 20
	baseLevelDivisor  = 8 // of the disk, for the level below level 0; a compaction rewrites all of it
)

// Space that stays free on the file system.
const (
	// compactionRoom is set aside for compactions, which write their output before they delete their input.
	compactionRoom = 512 << 20

	// Freeing space needs room to rewrite about one value file, or level 0 and some dozen other tables.
	valueRoomDivisor = 16 // of the value files' size
	maxValueRoom     = 128 << 20
	tableRoomDivisor = 4 // of the tables' size, up to compactionRoom

	minEarlyCheckpoint = 1 << 20 // dirty bytes

	repairMarginDivisor = 32 // of the disk, which a repair leaves free for the node's writes
	maxRepairMargin     = 256 << 20
	stagingFreeDivisor  = 64 // of the disk, which an incoming snapshot leaves free for the node's other shards
	maxStagingFree      = 64 << 20
)

// The reserve.
const (
	ReserveFiles    = 64 // each is smaller than the space that a start would consume if it were free
	reserveDivisor  = 32 // the reserve takes at most 1/reserveDivisor of the disk
	maxReserveBytes = 64 << 20

	// On a disk with plenty of space, the reserve is reserveUsageFactor times the node's usage, rounded up to reserveStep.
	reserveUsageFactor = 2
	reserveStep        = 16 << 20

	smallCheckpointShare = 8 // a checkpoint is small if it needs less than this fraction of the reserve
)

// The numbers of reserve files that a consumer must leave. The last ones are for Raft's state and for a restart.
const (
	checkpointReserveFloor = 24 // a large checkpoint, which may keep the space; the rest is for deletions
	DeletionReserveFloor   = 16 // deletions other than FLUSHDB and FLUSHALL
	FollowerReserveFloor   = 12 // the entries that a follower receives
	TransientReserveFloor  = 4  // compactions and small checkpoints, which free more than they take; large appends
)

// Memory.
const (
	MinFront    = 8 << 20  // minimum budget of the fronts
	MinHeap     = 20 << 20 // minimum size of the Go heap
	otherMemory = 20 << 20 // allowance for the binary, stacks and kernel overhead

	connectionDivisor    = 32 // of maxmemory, for the reserve of connections
	minConnectionReserve = 2 << 20

	// minTableRoom is what the tables that can shed may always take together, so that tracking and scripts keep working.
	minTableRoom = 8 << 20
	// Those tables get 1/tableShareDivisor of the fronts' budget, or more while 1/dataMarginDivisor of it stays free.
	tableShareDivisor = 8
	dataMarginDivisor = 4

	emptyRedisBytes     = 1 << 20 // the memory that redis-server uses without any data
	ShareFloorDivisor   = 4       // a shard gets at least this fraction of an equal share
	shelterFloorDivisor = 32      // the same, while it makes room for the jobs of another shard
	// minReducedBudget is the size below which the memory for cold keys does not reduce a front's budget. The overhead of a
	// smaller front would keep it at its hard limit.
	minReducedBudget = 6 << 20

	// Divisors of a shard's share: the minimum of its front, and the caps on the uses in ColdMemory.
	minFrontDivisor   = 4
	dictionaryDivisor = 8
	filterDivisor     = 3
	agesDivisor       = 8
	historyDivisor    = 12
	locationDivisor   = 3
	// maxKeysPerLocation turns the cache of locations off if it could hold only a few of the keys.
	maxKeysPerLocation = 4

	MaxCacheDivisor  = 2 // the block cache takes at most this fraction of the budget
	indexBytesPerKey = 3 // a key's share of Bloom filters and index blocks

	defaultDirtyLimit = 512 << 20 // dirty bytes that trigger a checkpoint if maxmemory is not set
)

// The time that a restart would need to replay the commands in the log.
const (
	targetReplayTime   = 900 * time.Millisecond // a checkpoint is due
	UrgentReplayTime   = 3 * targetReplayTime   // checkpoints run unpaced
	throttleReplayTime = 5 * targetReplayTime   // writes are slowed down
	maxReplayTime      = 8 * targetReplayTime   // the pressure reaches 1

	// A checkpoint is also due at targetColdReplayTime, which includes the cold reads that the commands cause. That rule
	// applies only above minReplayTime or after minColdInterval, so that checkpoints do not run back to back.
	targetColdReplayTime = 1500 * time.Millisecond
	minReplayTime        = 400 * time.Millisecond
	minColdInterval      = 10 * time.Second

	// maxIndexingWork bounds the replay of search documents, which the estimate of the engine understates: most are large
	// collections. Replaying one takes about a fifth of the time that indexing it took.
	maxIndexingWork = 2 * time.Second
)

// Other sources of write pressure, which rises from 0 to 1 between each pair of values.
const (
	// Dirty entries, as a share of the front's budget.
	throttleDirtyShare = 0.7
	maxDirtyShare      = 1.15

	// Sublevels of the store's level 0. Checkpoints wait from store.Options.MaxSublevels on.
	ThrottleSublevels = 12
	maxSublevels      = 22

	throttleCollectionLag = 0.25 // see Backlog.CollectionLag

	// expiryPressure applies while keys with a TTL are added faster than they are deleted. It is moderate, because expiry
	// has no hard limit.
	expiryPressure = 0.5
)

// The write rate. Rates are in seconds of estimated apply cost per second (engine.ApplyCost). 0.01 is about 13 000 small
// writes, or 10 MB, per second.
const (
	RateInterval = 20 * time.Millisecond // between two updates of the rate

	targetPressure = 0.2 // the base rate falls above this pressure, and rises below it
	minWriteRate   = 0.002
	// minInitialRate is the lowest limit that is set before clients have reached it.
	minInitialRate = 0.02
	minRateFactor  = 0.25 // of the base rate, at the highest pressure

	// Below severePressure, the base rate does not fall under half of the average rate over sustainedRateMemory.
	severePressure      = 0.75
	sustainedRateMemory = 5 * time.Second

	rateMemory   = 250 * time.Millisecond // time constant of the measured rate
	calmDelay    = time.Second            // without pressure, after which the base rate rises ever faster
	releaseDelay = 2 * time.Second        // without pressure or delays, after which the limit is removed
)

// Decision.Slack falls from 1 to 0 between these shares of the space that a node could take.
const (
	fullSlackUsage = 0.3
	noSlackUsage   = 0.5
)
