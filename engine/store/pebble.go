package store

import (
	"errors"
	"math"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/sys/cpus"
)

const (
	// formatVersion is pinned, so that a newer Pebble does not upgrade stores automatically, which is irreversible. It is raised one
	// release after the first release that can read the next format, and docs/upgrading.md lists it.
	formatVersion = pebble.FormatValueSeparation
	// blockSize leaves room for a block's trailer and for rounding to sectors, so that a direct read fits into one page.
	blockSize   = 4<<10 - 512 - 16
	filterBits  = 10
	tableShards = 2 // of the cache of open tables

	// checkpointFilterBits applies to the tables of checkpoints. A lookup probes up to l0Sublevels of them, and with filterBits
	// each would add a needless read to one lookup in a hundred.
	checkpointFilterBits = 14

	// l0Sublevels is the number of sublevels at which level 0 is compacted. Each compaction rewrites the whole level below, whereas
	// a sublevel adds only one filter probe to a direct lookup.
	l0Sublevels = 8
	// levelMultiplier is the largest ratio between the sizes of two levels. Each level adds to the cost of a lookup.
	levelMultiplier = 20
)

// maxCompactions is the number of compactions that a store runs at a time when it is far behind.
func maxCompactions() int { return min(max(cpus.Count()/2, 1), maxConcurrentCompactions) }

// maxConcurrentCompactions bounds the files that the compactions of one store have open for writing.
const maxConcurrentCompactions = 4

// compression is the compression profile of all blocks. A block is decompressed so quickly that a small saving is worth it.
var compression = func() *sstable.CompressionProfile {
	profile := *sstable.MinLZCompression
	profile.MinReductionPercent = 3
	return &profile
}()

// pebbleOptions returns Pebble's options, tuned for a database that is written only by ingestion.
func pebbleOptions(s *Store, cache *sharedCache) *pebble.Options {
	blocks, tables := kv.UnwrapCaches(cache.pebble)
	o := &pebble.Options{
		FS:                          s.fs,
		Cache:                       blocks,
		Comparer:                    comparer,
		Logger:                      pebbleLogger{s},
		EventListener:               s.eventListener(),
		FormatMajorVersion:          formatVersion,
		DisableWAL:                  true,
		MemTableSize:                16 << 10, // never written to, but Pebble subtracts it from the block cache
		MemTableStopWritesThreshold: 2,
		FileCache:                   tables,
		L0CompactionThreshold:       2 * l0Sublevels,
		L0StopWritesThreshold:       math.MaxInt32, // never stall; callers check Busy instead
		LBaseMaxBytes:               s.options.BaseLevelSize,
		MaxManifestFileSize:         maxManifestSize,
		CompactionConcurrencyRange:  func() (int, int) { return 1, maxCompactions() },
	}
	o.Experimental.CompactionScheduler = &s.compactions
	o.Experimental.L0CompactionConcurrency = l0Sublevels + 1                    // one more compaction per this many sublevels,
	o.Experimental.CompactionDebtConcurrency = uint64(16 * s.options.TableSize) // or bytes of debt
	o.Local.ReadaheadConfig = objstorageprovider.NewReadaheadConfig()
	// Long sequential reads use explicit readahead calls. Only compactions therefore open files for sequential reads, and such reads
	// may be throttled: see files.Open.
	o.Local.ReadaheadConfig.Set(objstorageprovider.FadviseSequential, objstorageprovider.SysReadahead)
	o.Experimental.ReadSamplingMultiplier = -1 // reads must not cause compactions: Get opens many iterators
	o.Experimental.SpanPolicyFunc = s.spanPolicy
	o.Experimental.LevelMultiplier = levelMultiplier
	o.Experimental.MultiLevelCompactionHeuristic = pebble.WriteAmpHeuristic{AllowL0: true}
	// Pebble would compact a few tombstones into many records. The garbage that they hide still counts in its choices.
	o.Experimental.TombstoneDenseCompactionThreshold = -1
	for i := range o.TargetFileSizes {
		o.TargetFileSizes[i] = s.options.TableSize
	}
	for i := range o.Levels {
		o.Levels[i] = pebble.LevelOptions{
			BlockSize:      blockSize,
			IndexBlockSize: 4 << 10,
			FilterPolicy:   bloom.FilterPolicy(filterBits),
			Compression:    func() *sstable.CompressionProfile { return compression },
		}
	}
	return o
}

// spanPolicy stops Pebble from treating records with a common prefix as versions of one key, and from storing all but the first
// separately: here they are distinct keys. It also determines where the tables of a compaction end.
func (s *Store) spanPolicy(start []byte) (policy pebble.SpanPolicy, end []byte, err error) {
	return pebble.SpanPolicy{
		DisableValueSeparationBySuffix: true,
		ValueStoragePolicy:             pebble.ValueStorageLowReadLatency,
	}, s.space.tableLimit(start), nil
}

// statsCollector is the private function in which Pebble collects the statistics of tables. Its errors can be told from those
// of compactions only by the stack.
const statsCollector = "collectTableStats"

// eventListener returns a listener that tracks changes to the set of tables, and logs background errors and corruption, including
// corruption that compactions find.
func (s *Store) eventListener() *pebble.EventListener {
	log := s.options.Logger.With("dir", s.options.Dir)
	return &pebble.EventListener{
		TableIngested:    func(pebble.TableIngestInfo) { s.tablesChanged.Store(true) },
		CompactionEnd:    func(pebble.CompactionInfo) { s.tablesChanged.Store(true) },
		TableStatsLoaded: func(pebble.TableStatsInfo) { s.tablesChanged.Store(true) },
		TableDeleted:     s.tableDeleted,
		BackgroundError: func(err error) {
			if errors.Is(err, errCompactionAborted) {
				return
			}
			if err = s.noteDamage(s.explain("compact", err)); !errors.Is(err, ErrCorrupt) || s.mayLogDamage() {
				log.Error("compaction failed and will be retried", "error", err)
			}
			if isCalledBy(statsCollector) {
				time.Sleep(retryDelay)
			} else {
				s.compactions.noteFailure()
			}
		},
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			if s.mayLogDamage() {
				log.Error("a file is damaged: "+advice, "file", info.Path, "error", info.Details.Error())
			}
		},
	}
}
